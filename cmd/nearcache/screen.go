package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"unicode/utf8"
)

// A screen is a command's standard output. It wraps and colors text to suit the terminal.
type screen struct {
	io.Writer
	terminal bool
	width    int // the line width in columns; 0 means no wrapping
	coloured bool
	failure  error // the error of the first failed write
}

// Write remembers a failure, so that callers need not check each line.
func (s *screen) Write(text []byte) (int, error) {
	n, err := s.Writer.Write(text)
	s.failure = cmp.Or(s.failure, err)
	return n, err
}

func newScreen(w io.Writer, env func(string) string) *screen {
	s := &screen{Writer: w}
	if f, ok := w.(*os.File); ok {
		s.width, s.terminal = terminalWidth(f)
	}
	if s.width == 0 {
		if columns, err := strconv.Atoi(env("COLUMNS")); err == nil {
			s.width = max(columns, 0)
		}
	}
	s.coloured = s.terminal && env("NO_COLOR") == "" && env("TERM") != "dumb"
	return s
}

// json prints a value as indented JSON.
func (s *screen) json(value any) error {
	encoder := json.NewEncoder(s)
	encoder.SetIndent("", "  ")
	return encoder.Encode(value)
}

// ANSI codes for colors and bold text.
const (
	red    = "31"
	green  = "32"
	yellow = "33"
	bold   = "1"
)

func (s *screen) paint(colour, text string) string {
	if !s.coloured {
		return text
	}
	return "\x1b[" + colour + "m" + text + "\x1b[0m"
}

// clean escapes control characters and invalid UTF-8 in untrusted text, such as keys. A terminal would otherwise
// execute escape sequences in that text.
func clean(text string) string {
	var b strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\x%02x`, text[0])
		case strconv.IsPrint(r):
			b.WriteRune(r)
		default:
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
		text = text[size:]
	}
	return b.String()
}

// wrap prints text, wrapped at the line width. The cursor must be at column, and further lines are indented to that
// column.
func (s *screen) wrap(column int, text string) {
	at := column
	for i, word := range strings.Fields(text) {
		length := utf8.RuneCountInString(word)
		switch {
		case i == 0:
		case s.width > 0 && at+1+length > s.width:
			fmt.Fprintf(s, "\n%*s", column, "")
			at = column
		default:
			fmt.Fprint(s, " ")
			at++
		}
		fmt.Fprint(s, word)
		at += length
	}
	fmt.Fprintln(s)
}

// shorten truncates text to width characters, the last of which is then "…".
func shorten(text string, width int) string {
	if utf8.RuneCountInString(text) <= width {
		return text
	}
	runes := []rune(text)
	return string(runes[:max(width-1, 0)]) + "…"
}

// A table is rows of cells, with the headings first. The first column is left-aligned, and is truncated if the line is
// too long. The other columns are right-aligned.
type table [][]string

func (s *screen) table(rows table) {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	if s.width > 0 {
		others := 0
		for _, width := range widths[1:] {
			others += 2 + width
		}
		widths[0] = min(widths[0], max(s.width-others, 8))
	}
	for i, row := range rows {
		line := fmt.Sprintf("%-*s", widths[0], shorten(row[0], widths[0]))
		for j, cell := range row[1:] {
			line += fmt.Sprintf("  %*s", widths[j+1], cell)
		}
		if line = strings.TrimRight(line, " "); i == 0 {
			line = s.paint(bold, line)
		}
		fmt.Fprintln(s, line)
	}
}

// count formats a number with thousands separators.
func count[N int | int64 | uint64](n N) string {
	digits := strconv.FormatUint(uint64(n), 10)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// plural formats a count with its noun, such as "1 key" or "2,000 keys".
func plural[N int | int64 | uint64](n N, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return count(n) + " " + thing + "s"
}
