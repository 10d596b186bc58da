// Package linktest has tests of the manual: links between its pages lead somewhere, every page can be found, and
// the manual stays within its budget.
package linktest
