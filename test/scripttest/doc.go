// Package scripttest tests the scripts of the repository.
package scripttest
