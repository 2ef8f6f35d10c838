package main

import (
	"bytes"
	"image/color"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// Colours of the light theme. Those of the dark one are in style.
var (
	ink    = color.RGBA{0x24, 0x29, 0x2F, 0xFF}
	paper  = color.RGBA{0xFE, 0xFE, 0xFE, 0xFF}
	muted  = color.RGBA{0x8C, 0x95, 0x9F, 0xFF}
	accent = color.RGBA{0x2F, 0x81, 0xF7, 0xFF}
)

const style = `<style>
text { font-family: Arial, Helvetica, "Liberation Sans", sans-serif !important }
@media (prefers-color-scheme: dark) {
	[style*="fill:#FEFEFE"] { fill: #0D1117 !important }
	[style*="fill:#24292F"] { fill: #E6EDF3 !important }
	[style*="stroke:#24292F"] { stroke: #E6EDF3 !important }
}
</style>
`

// picture draws rows of plots above a caption, as SVG.
func picture(height vg.Length, caption string, rows [][]*plot.Plot) ([]byte, error) {
	const width = 830

	canvas := vgsvg.New(width, height)
	dc := draw.New(canvas)
	dc.SetColor(paper)
	dc.Fill(dc.Path())
	dc.FillText(styled(plot.New().X.Label.TextStyle, 10), vg.Point{X: width / 2, Y: 12}, caption)

	tiles := draw.Tiles{Rows: len(rows), Cols: len(rows[0]), PadX: 14, PadY: 10, PadTop: 8, PadBottom: 24, PadLeft: 8, PadRight: 16}
	for i, canvases := range plot.Align(rows, tiles, dc) {
		for j, at := range canvases {
			rows[i][j].Draw(at)
		}
	}

	var svg bytes.Buffer
	if _, err := canvas.WriteTo(&svg); err != nil {
		return nil, err
	}

	head, rest, _ := strings.Cut(svg.String(), "xlink\">\n")

	return []byte(head + "xlink\">\n" + style + rest), nil
}

func newPlot(title string) *plot.Plot {
	p := plot.New()
	p.BackgroundColor = nil
	p.Title.Text, p.Title.TextStyle = title, styled(p.Title.TextStyle, 11)
	p.X.Color, p.X.Tick.Color, p.X.Tick.Label = ink, ink, styled(p.X.Tick.Label, 9)

	return p
}

func styled(s draw.TextStyle, size font.Length) draw.TextStyle {
	s.Color, s.Font = ink, font.Font{Typeface: "Liberation", Variant: "Sans", Size: size}

	return s
}
