// Package svg draws the charts of the benchmarks.
//
// A chart follows the reader's color scheme. It has its own background, so it stays legible on a page of the other
// scheme.
package svg

import (
	"fmt"
	"html"
	"strings"
)

// A Color is a CSS class with a light and a dark form.
type Color string

// The colors of a chart.
const (
	Gray   Color = "gray"
	Blue   Color = "blue"
	Green  Color = "green"
	Orange Color = "orange"
)

// A Style is the CSS class of a text.
type Style string

// The styles of a text.
const (
	Plain Style = "plain"
	Bold  Style = "bold"
	Tick  Style = "tick" // small and centered
)

const styleSheet = `<style>
.page{fill:#fff} text{fill:#1f2328} .gray,.tick{fill:#656d76}
.blue{fill:#0969da} .green{fill:#1a7f37} .orange{fill:#bc4c00}
text{stroke:#fff;stroke-width:4px;stroke-linejoin:round;paint-order:stroke}
.bold{font-weight:bold} .tick{font-size:11px;text-anchor:middle}
@media (prefers-color-scheme:dark){
.page{fill:#0d1117} text{fill:#e6edf3} .gray,.tick{fill:#9198a1}
.blue{fill:#58a6ff} .green{fill:#3fb950} .orange{fill:#f0883e} text{stroke:#0d1117}
}
</style>`

// Line is the height of a line of text or of a bar, with its spacing.
const Line = 19

// A Chart collects shapes. Each y is the baseline of a text. The zero value is empty.
type Chart struct{ body strings.Builder }

// Text draws one line of text.
func (c *Chart) Text(x, y float64, style Style, text string) {
	fmt.Fprintf(&c.body, `<text x="%.0f" y="%.0f" class="%s">%s</text>`+"\n", x, y, style, html.EscapeString(text))
}

// Bar draws a horizontal bar, followed by its label if it has one.
func (c *Chart) Bar(x, y, length float64, color Color, label string) {
	c.rectangle(x, y-11, length, 13, color)
	if label != "" {
		c.Text(x+length+6, y, Plain, label)
	}
}

// Gridline marks a value of the scale for the bars from the baseline first to last. Its label is below them.
func (c *Chart) Gridline(x, first, last float64, label string) {
	c.rectangle(x, first-14, 1, last-first+20, Gray)
	c.Text(x, last+Line, Tick, label)
}

func (c *Chart) rectangle(x, y, width, height float64, color Color) {
	const format = `<rect x="%.1f" y="%.0f" width="%.1f" height="%.0f" class="%s"/>` + "\n"
	fmt.Fprintf(&c.body, format, x, y, width, height, color)
}

// Document returns the chart as an SVG file.
func (c *Chart) Document(title string, width, height float64) string {
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%.0f" height="%.0f" viewBox="0 0 %.0[1]f %.0[2]f"
font-family="Helvetica, Arial, sans-serif" font-size="13" role="img">
<title>%s</title>
%s
<rect width="100%%" height="100%%" rx="6" class="page"/>
%s</svg>
`, width, height, html.EscapeString(title), styleSheet, &c.body)
}
