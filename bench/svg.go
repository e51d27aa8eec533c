package main

import (
	"fmt"
	"html"
)

// The layout of the picture, in pixels.
const (
	pictureWidth = 980
	lineHeight   = 26
	oursX        = 20
	peerX        = 205
	firstPanelX  = 345
	panelWidth   = 320

	// These count from the left edge of a panel.
	ratioX  = 196
	detailX = 296

	pixelsPerUnit = 75
	axisEnd       = 2.0 // a greater ratio is drawn there
)

// The styles of text and lines.
const (
	plain   = `fill="#1f2328"`
	bold    = `fill="#1f2328" font-weight="600"`
	faint   = `fill="#59636e"`
	centred = ` text-anchor="middle"`
	right   = ` text-anchor="end"`

	gridLine = `stroke="#d0d7de"`
	parLine  = `stroke="#59636e"`
)

const (
	pictureTitle = "The rate of fencelock, divided by that of a peer. Right of 1, we are faster."
	notMeasured  = "not measured"
)

// canvas is a picture that grows downwards.
type canvas struct {
	body []byte
	y    int // the baseline of the current line
}

// drawPicture returns the SVG for the rows of a run. method is a sentence about that run.
func drawPicture(rows []row, method string) []byte {
	c := &canvas{y: 30}
	c.text(oursX, bold, pictureTitle)
	for _, ch := range charts {
		c.chart(ch, rows)
	}
	c.y += lineHeight / 2
	for _, note := range append([]string{method}, footnotes...) {
		c.y += lineHeight * 3 / 4
		c.text(oursX, faint, note)
	}
	// The background keeps the text readable on a dark page.
	const frame = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %[1]d %[2]d" width="%[1]d" height="%[2]d" role="img" font-family="Helvetica, Arial, sans-serif" font-size="13">
<title>%[3]s</title>
<rect width="%[1]d" height="%[2]d" rx="6" fill="#fff" stroke="#d0d7de"/>
%[4]s</svg>
`
	return fmt.Appendf(nil, frame, pictureWidth, c.y+lineHeight*3/4, pictureTitle, c.body)
}

func (c *canvas) chart(ch chart, rows []row) {
	c.y += lineHeight * 3 / 2
	c.text(oursX, bold, "fencelock")
	c.text(peerX, bold, "peer")
	for i, p := range ch.panels {
		c.text(panelX(i), bold, p.title)
		c.text(panelX(i)+detailX, faint+right, p.detail.title)
		c.axis(panelX(i), len(ch.lines))
	}
	for _, l := range ch.lines {
		c.y += lineHeight
		c.text(oursX, plain, l.ours)
		c.text(peerX, faint, l.peer)
		for i, p := range ch.panels {
			c.dot(panelX(i), l.dots[i], p.detail, rows)
		}
	}
	c.y += lineHeight // the numbers of the axes
}

// axis draws the grid for so many lines below the current one.
func (c *canvas) axis(x, lines int) {
	top, bottom := c.y+lineHeight/3, c.y+lines*lineHeight+lineHeight/3
	for value := 0.0; value <= axisEnd; value += 0.5 {
		style := gridLine
		if value == 1 {
			style = parLine
		}
		c.element(`<path d="M%d %dV%d" %s/>`, x+offset(value), top, bottom, style)
		c.textAt(x+offset(value), bottom+lineHeight*2/3, faint+centred, fmt.Sprint(value))
	}
}

// dot draws the ratio of g, with a bar for the range of its rounds.
func (c *canvas) dot(x int, g goal, d detail, rows []row) {
	us, them, found := g.sides(rows)
	if !found {
		c.text(x+detailX, faint+right, notMeasured)
		return
	}
	r, y := g.ratio(us, them), c.y-4
	c.element(`<path d="M%d %dH%d" stroke="#80b4f0" stroke-width="5"/>`, x+offset(r.Lowest), y, x+offset(r.Highest))
	c.element(`<circle cx="%d" cy="%d" r="4.5" fill="#0969da"/>`, x+offset(r.Ratio), y)
	c.text(x+ratioX, plain+right, fmt.Sprintf("%.2f", r.Ratio))
	c.text(x+detailX, faint+right, d.text(us, them))
}

func (c *canvas) text(x int, style, text string) { c.textAt(x, c.y, style, text) }

func (c *canvas) textAt(x, y int, style, text string) {
	c.element(`<text x="%d" y="%d" %s>%s</text>`, x, y, style, html.EscapeString(text))
}

func (c *canvas) element(format string, args ...any) {
	c.body = fmt.Appendf(c.body, format+"\n", args...)
}

func panelX(i int) int { return firstPanelX + i*panelWidth }

// offset returns where a ratio lies on an axis.
func offset(ratio float64) int { return int(min(ratio, axisEnd)*pixelsPerUnit + 0.5) }
