// Package linktest has tests of the manual: links between its pages lead somewhere, and every page can be found.
package linktest
