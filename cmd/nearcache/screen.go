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

// A screen is where a command writes for people.
type screen struct {
	io.Writer
	terminal bool
	width    int // of a line; 0 if lines may be of any length
	coloured bool
	failure  error // of the first write that failed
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

// json writes a value for programs.
func (s *screen) json(value any) error {
	encoder := json.NewEncoder(s)
	encoder.SetIndent("", "  ")
	return encoder.Encode(value)
}

// Colours of terminals.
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

// clean makes text of others harmless: a terminal would obey its control characters.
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

// wrap writes words behind what stands in the line already. Further lines begin in the same column.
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

// shorten cuts a text to a width, and marks where.
func shorten(text string, width int) string {
	if utf8.RuneCountInString(text) <= width {
		return text
	}
	runes := []rune(text)
	return string(runes[:max(width-1, 0)]) + "…"
}

// A table has a row for each thing and a column for each fact. The first column is text, and gets what room there is; the others are aligned to the right.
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

// count writes a number with commas.
func count[N int | int64 | uint64](n N) string {
	digits := strconv.FormatUint(uint64(n), 10)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// plural writes a number of things.
func plural[N int | int64 | uint64](n N, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return count(n) + " " + thing + "s"
}
