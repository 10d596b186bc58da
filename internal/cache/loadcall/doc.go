// Package loadcall owns the calls of loaders: their slots, their readers, and the cycles among them.
package loadcall
