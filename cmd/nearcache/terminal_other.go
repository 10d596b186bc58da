//go:build !linux && !darwin

package main

import "os"

// terminalWidth reports whether a file is a terminal. On these systems it returns 0 columns, so the width comes from
// COLUMNS.
func terminalWidth(f *os.File) (columns int, ok bool) {
	info, err := f.Stat()
	return 0, err == nil && info.Mode()&os.ModeCharDevice != 0
}
