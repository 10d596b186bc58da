package measure

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Grouped prints a rate with commas between the thousands.
func Grouped(rate float64) string {
	n := int(rate)
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", Grouped(rate/1000), n%1000)
}

// Insert replaces the text between the lines "<!-- measured: name -->" and "<!-- end -->" of a Markdown file.
func Insert(file, name, text string) error {
	begin, end := "<!-- measured: "+name+" -->", "<!-- end -->"
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	before, rest, opened := strings.Cut(string(content), begin)
	_, after, closed := strings.Cut(rest, end)
	if !opened || !closed {
		return fmt.Errorf("%s has no place for the table: it must have the lines %q and %q", file, begin, end)
	}
	return os.WriteFile(file, []byte(before+begin+"\n"+text+end+after), 0o644)
}
