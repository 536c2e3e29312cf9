// Package chart draws line charts and bar charts as SVG and PNG.
package chart

import (
	"cmp"
	"image/color"
	"math"
	"slices"
	"strconv"
)

// Panel is a single line chart or bar chart.
type Panel struct {
	Title string
	X, Y  Axis // bar charts use only X
	Lines []Line
	Bars  []Bar // horizontal bars, from top to bottom
}

// Axis is an axis of a panel.
type Axis struct {
	Label    string
	Log      bool    // use a logarithmic scale
	Min, Max float64 // if equal, the range is computed from the data
	Ticks    []Tick  // if nil, ticks are placed at round numbers
}

// Tick is a mark on an axis.
type Tick struct {
	Value float64
	Label string
}

// Line is a data series in a line chart. Its points are ordered by X.
type Line struct {
	Name   string // legend label; if empty, the line is omitted from the legend
	Points []Point
	Color  color.NRGBA
	Width  float64
	Dashes []float64 // lengths of dashes and gaps; nil means a solid line
	Dots   bool      // mark the points
}

// Point is a point in the units of the axes.
type Point struct{ X, Y float64 }

// Bar is a bar with its name on the left and its value on the right. The zero Bar is a gap.
type Bar struct {
	Name  string
	Value float64
	Color color.NRGBA
	Label string // optional text to show instead of the value
	Group string // heading shown to the left of the name
	Note  string // text shown below Group, level with the next bar, which must be in the same group
}

func (b Bar) label() string { return cmp.Or(b.Label, FormatNumber(b.Value)) }

// Height returns a suitable height for the panel.
func (p Panel) Height() float64 {
	if p.Bars == nil {
		return 280
	}
	return 76 + barHeight*float64(len(p.Bars))
}

var (
	black = color.NRGBA{0x22, 0x22, 0x22, 0xFF}
	gray  = color.NRGBA{0x66, 0x66, 0x66, 0xFF}
	faint = color.NRGBA{0xE0, 0xE0, 0xE0, 0xFF}
)

// Draw renders panels in a grid with the given number of columns. Each panel has the given width and height. The
// optional heading is drawn above the grid: its first line is the title, and any further lines are notes in small
// type.
func Draw(panels []Panel, columns int, width, height float64, heading ...string) (png, svg []byte, err error) {
	columns = min(columns, len(panels))
	rows := (len(panels) + columns - 1) / columns
	top := 0.0
	if len(heading) > 0 {
		top = 26 + lineSpace*float64(len(heading))
	}
	vector := newSVG(width*float64(columns), top+height*float64(rows))
	raster := newPNG(width*float64(columns), top+height*float64(rows))
	drawHeading(vector, heading)
	drawHeading(raster, heading)
	for i, p := range panels {
		x, y := width*float64(i%columns), top+height*float64(i/columns)
		for _, c := range []canvas{vector, raster} {
			f := frame{canvas: c, left: x + 16, top: y + 14, right: x + width - 24, bottom: y + height - 14}
			if p.Bars != nil {
				f.drawBarChart(p)
			} else {
				f.drawLineChart(p)
			}
		}
	}
	png, err = raster.encode()
	return png, vector.encode(), err
}

func drawHeading(c canvas, lines []string) {
	for i, line := range lines {
		if i == 0 {
			c.text(line, 16, 24, headingSize, start, black)
		} else {
			c.text(line, 16, 32+lineSpace*float64(i), textSize, start, gray)
		}
	}
}

// frame is the rectangular area of a canvas in which a panel is drawn. It shrinks as the title, legend and labels are
// added.
type frame struct {
	canvas
	left, top, right, bottom float64
}

const (
	headingSize = 19
	titleSize   = 15
	textSize    = 11
	lineSpace   = 16
	barHeight   = 24
)

func (f *frame) drawTitle(text string) {
	if text == "" {
		return
	}
	f.text(text, f.left, f.top+titleSize/2, titleSize, start, black)
	f.top += titleSize + 9
}

// drawLineChart draws the title, legend, axes and data series of p.
func (f *frame) drawLineChart(p Panel) {
	p.X.autoScale(p.Lines, func(at Point) float64 { return at.X })
	p.Y.autoScale(p.Lines, func(at Point) float64 { return at.Y })
	f.drawTitle(p.Title)
	f.drawLegend(p.Lines)
	f.text(p.Y.Label, f.left, f.top+textSize/2, textSize, start, gray)
	f.top += lineSpace + 4
	f.text(p.X.Label, (f.left+f.right)/2, f.bottom-textSize/2, textSize, middle, gray)
	f.bottom -= 2*lineSpace + 4

	widest := 0.0
	for _, tick := range p.Y.Ticks {
		widest = max(widest, textWidth(tick.Label, textSize))
	}
	f.left += widest + 8
	for _, tick := range p.Y.Ticks {
		y := f.y(p.Y, tick.Value)
		f.line([]Point{{f.left, y}, {f.right, y}}, faint, 1, nil)
		f.text(tick.Label, f.left-6, y, textSize, end, gray)
	}
	f.line([]Point{{f.left, f.bottom}, {f.right, f.bottom}}, gray, 1, nil)
	for _, tick := range p.X.Ticks {
		x := f.x(p.X, tick.Value)
		f.line([]Point{{x, f.bottom}, {x, f.bottom + 4}}, gray, 1, nil)
		f.text(tick.Label, x, f.bottom+lineSpace-2, textSize, middle, gray)
	}
	for _, l := range p.Lines {
		points := make([]Point, len(l.Points))
		for i, at := range l.Points {
			points[i] = Point{f.x(p.X, at.X), f.y(p.Y, at.Y)}
			if l.Dots {
				f.dot(points[i], 2+l.Width/2, l.Color)
			}
		}
		if len(points) > 1 {
			f.line(points, l.Color, l.Width, l.Dashes)
		}
	}
}

// drawLegend draws a two-column legend for the lines that have a name.
func (f *frame) drawLegend(lines []Line) {
	named := slices.DeleteFunc(slices.Clone(lines), func(l Line) bool { return l.Name == "" })
	for i, l := range named {
		x, y := f.left, f.top+textSize/2
		if i%2 == 1 {
			x = (f.left + f.right) / 2
		}
		f.line([]Point{{x, y}, {x + 28, y}}, l.Color, l.Width, l.Dashes)
		f.text(l.Name, x+34, y, textSize, start, black)
		if i%2 == 1 || i == len(named)-1 {
			f.top += lineSpace
		}
	}
	if len(named) > 0 {
		f.top += 6
	}
}

func (f *frame) drawBarChart(p Panel) {
	f.drawTitle(p.Title)
	f.text(p.X.Label, f.left, f.top+textSize/2, textSize, start, gray)
	f.top += lineSpace + 4
	groupWidth := 0.0
	nameWidth := 0.0
	valueWidth := 0.0
	maxValue := math.SmallestNonzeroFloat64 // avoids dividing by zero if all values are 0
	for _, b := range p.Bars {
		groupWidth = max(groupWidth, textWidth(b.Group, titleSize), textWidth(b.Note, textSize))
		nameWidth = max(nameWidth, textWidth(b.Name, textSize))
		valueWidth = max(valueWidth, textWidth(b.label(), textSize))
		maxValue = max(maxValue, b.Value)
	}
	edge := f.left
	f.left += 1.15*groupWidth + nameWidth + 8 // leave a gap between group headings and bar names
	maxBarLength := f.right - f.left - valueWidth - 6
	height := min(barHeight, (f.bottom-f.top)/float64(len(p.Bars)))
	for i, b := range p.Bars {
		if b == (Bar{}) {
			continue
		}
		y, length := f.top+(float64(i)+0.5)*height, maxBarLength*b.Value/maxValue
		if b.Group != "" {
			f.text(b.Group, edge, y, titleSize, start, black)
		}
		if b.Note != "" {
			f.text(b.Note, edge, y+height, textSize, start, gray)
		}
		f.text(b.Name, f.left-8, y, textSize, end, black)
		f.line([]Point{{f.left, y}, {f.left + length, y}}, b.Color, 0.7*height, nil)
		f.text(b.label(), f.left+length+6, y, textSize, start, black)
	}
}

func (f *frame) x(a Axis, v float64) float64 { return f.left + a.normalize(v)*(f.right-f.left) }
func (f *frame) y(a Axis, v float64) float64 { return f.bottom - a.normalize(v)*(f.bottom-f.top) }

// normalize returns the relative position of v on the axis, clamped to [0, 1].
func (a Axis) normalize(v float64) float64 {
	low, high := a.Min, a.Max
	if a.Log {
		v = math.Log10(v)
		low = math.Log10(low)
		high = math.Log10(high)
	}
	return min(1, max(0, (v-low)/(high-low)))
}

// autoScale computes the axis range and ticks from lines, unless the caller has already set them. coordinate returns
// a point's value along this axis.
func (a *Axis) autoScale(lines []Line, coordinate func(Point) float64) {
	if a.Min == a.Max {
		a.Min, a.Max = math.Inf(1), math.Inf(-1)
		for _, l := range lines {
			for _, at := range l.Points {
				a.Min, a.Max = min(a.Min, coordinate(at)), max(a.Max, coordinate(at))
			}
		}
		switch {
		case a.Min > a.Max: // no points
			a.Min, a.Max = 1, 10
		case a.Log:
			// Span at least a factor of 10, so that a nearly constant series looks flat.
			margin := math.Sqrt(max(1.5, 10*a.Min/a.Max))
			a.Min, a.Max = a.Min/margin, a.Max*margin
		default:
			margin := max(0.05*(a.Max-a.Min), 0.001*math.Abs(a.Max), 1e-6)
			a.Min, a.Max = a.Min-margin, a.Max+margin
		}
	}
	if a.Ticks == nil {
		if a.Log {
			a.Ticks = logTicks(a.Min, a.Max)
		} else {
			a.Ticks = linearTicks(a.Min, a.Max)
		}
	}
	a.Ticks = slices.DeleteFunc(slices.Clone(a.Ticks), func(t Tick) bool { return t.Value < a.Min || t.Value > a.Max })
}

// linearTicks returns about three to seven evenly spaced ticks between low and high. The spacing is 1, 2 or 5 times a
// power of 10.
func linearTicks(low, high float64) (ticks []Tick) {
	maxStep := (high - low) / 3
	power := math.Floor(math.Log10(maxStep))
	step := math.Pow(10, power)
	for _, factor := range []float64{5, 2} {
		if factor*step <= maxStep {
			step *= factor
			break
		}
	}
	for k := math.Ceil(low / step); k*step <= high; k++ {
		label := strconv.FormatFloat(k*step, 'f', int(max(0, -power)), 64)
		if step >= 1000 {
			label = FormatNumber(k * step)
		}
		ticks = append(ticks, Tick{k * step, label})
	}
	return ticks
}

// logTicks returns the ticks for a logarithmic axis from low to high. They are placed at 1, 2 and 5 times each power
// of 10, or only at the powers of 10 if the range is wide.
func logTicks(low, high float64) (ticks []Tick) {
	digits := []float64{1, 2, 5}
	if high/low > 300 {
		digits = digits[:1]
	}
	for power := math.Floor(math.Log10(low)); math.Pow(10, power) <= high; power++ {
		for _, digit := range digits {
			if v := digit * math.Pow(10, power); low <= v && v <= high {
				ticks = append(ticks, Tick{v, FormatNumber(v)})
			}
		}
	}
	return ticks
}

// FormatNumber formats v compactly with up to four significant digits: 0.031, 7.25, 1302, 54.3k, 1.2M.
func FormatNumber(v float64) string {
	unit := ""
	for _, next := range []string{"k", "M", "G", "T"} {
		if v < 999.5 || unit == "" && v < 1e4 {
			break
		}
		v, unit = v/1000, next
	}
	if v >= 999.5 { // the 'g' format would use an exponent, as in 1e+03
		return strconv.FormatFloat(v, 'f', 0, 64)
	}
	return strconv.FormatFloat(v, 'g', 3, 64) + unit
}
