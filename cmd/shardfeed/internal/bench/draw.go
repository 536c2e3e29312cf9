package bench

import (
	"cmp"
	"errors"
	"image/color"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
)

// drawResults plots each category of benchmark results and saves the charts in dir, as both SVG and PNG (for example,
// loading.svg and loading.png).
func drawResults(dir string, results []suite.Result) (err error) {
	for _, p := range []struct {
		name    string
		columns int
		width   float64 // width of one panel
		panels  func([]suite.Result) []chart.Panel
		of      func(suite.Result) bool
	}{
		{"loading", 3, 400, barPanels, func(r suite.Result) bool { return strings.HasPrefix(r.Measure, "load/") && !isPeerComparison(r) }},
		{"loaders", 3, 400, loaderPanels, func(r suite.Result) bool { return r.Measure == "load/loader" && isPeerComparison(r) }},
		{"training", 2, 440, barPanels, func(r suite.Result) bool { return strings.HasPrefix(r.Measure, "ddp") || r.Measure == "resnet18" }},
		{"allreduce", 1, 640, linePanels, func(r suite.Result) bool { return r.Measure == "allreduce" }},
	} {
		selected := slices.DeleteFunc(slices.Clone(results), func(r suite.Result) bool { return !p.of(r) })
		if len(selected) == 0 {
			continue
		}
		err = errors.Join(err, drawPanels(filepath.Join(dir, p.name), p.panels(selected), p.columns, p.width))
	}
	return err
}

// drawPanels renders panels in a grid and saves the image as name+".png" and name+".svg".
func drawPanels(name string, panels []chart.Panel, columns int, width float64, heading ...string) error {
	height := 0.0
	for _, panel := range panels {
		height = max(height, panel.Height())
	}
	png, svg, err := chart.Draw(panels, columns, width, height, heading...)
	if err != nil {
		return err
	}
	opts := atomicdir.FileOptions{Volatile: true}
	return errors.Join(atomicdir.WriteFile(name+".png", png, opts), atomicdir.WriteFile(name+".svg", svg, opts))
}

// isPeerComparison reports whether r compares shardfeed with another library. Among the plotted results, only these
// comparisons have a comma in r.Against, as in "torch 2.15.0, 0 workers".
func isPeerComparison(r suite.Result) bool { return strings.Contains(r.Against, ", ") }

var (
	shardfeedColor = chart.Color(0)
	peerColor      = chart.Color(1)
	referenceColor = color.NRGBA{0xB0, 0xB0, 0xB0, 0xFF}
)

// barPanels returns one bar chart per workload. Each chart has a bar for every benchmark, and for every reference
// (such as memcpy) or library that shardfeed was compared with.
func barPanels(results []suite.Result) (panels []chart.Panel) {
	stages := groupBy(results, func(r suite.Result) string { return r.Measure })
	for _, group := range groupBy(results, func(r suite.Result) string { return r.Workload }) {
		p := chart.Panel{Title: group[0].Workload}
		var others []chart.Bar
		for _, r := range group {
			p.X.Label = r.Unit
			name := "shardfeed"
			if len(stages) > 1 {
				_, name, _ = strings.Cut(r.Measure, "/")
			}
			p.Bars = addBar(p.Bars, chart.Bar{Name: name, Value: r.Value, Color: shardfeedColor})
			other := chart.Bar{Value: r.AgainstValue, Color: referenceColor}
			if isPeerComparison(r) {
				other.Color = peerColor
			}
			other.Name, _, _ = strings.Cut(r.Against, ", ")
			others = addBar(others, other)
		}
		slices.SortStableFunc(others, func(a, b chart.Bar) int { return cmp.Compare(b.Value, a.Value) })
		p.Bars = append(p.Bars, others...)
		panels = append(panels, p)
	}
	return panels
}

// addBar appends b to bars, unless a bar with the same name already exists.
func addBar(bars []chart.Bar, b chart.Bar) []chart.Bar {
	if slices.ContainsFunc(bars, func(other chart.Bar) bool { return other.Name == b.Name }) {
		return bars
	}
	return append(bars, b)
}

// loaderPanels returns one bar chart per workload, showing the speed of other loaders relative to shardfeed. Each
// loader was measured in alternation with shardfeed, so the ratios are more meaningful than the absolute speeds.
func loaderPanels(results []suite.Result) (panels []chart.Panel) {
	for _, group := range groupBy(results, func(r suite.Result) string { return r.Workload }) {
		p := chart.Panel{Title: group[0].Workload, X: chart.Axis{Label: "loaded samples/s, relative to shardfeed"}}
		p.Bars = []chart.Bar{{Name: "shardfeed", Value: 1, Color: shardfeedColor}}
		for _, r := range group {
			name, _, _ := strings.Cut(r.Against, ", ")
			bar := chart.Bar{Name: name, Color: peerColor}
			bar.Value, _ = strconv.ParseFloat(strconv.FormatFloat(1/r.Ratio, 'g', 2, 64), 64)
			if strings.HasPrefix(name, "np.take") {
				bar.Name, bar.Color = name+" (no loader)", referenceColor
			}
			p.Bars = append(p.Bars, bar)
		}
		slices.SortStableFunc(p.Bars, func(a, b chart.Bar) int { return cmp.Compare(b.Value, a.Value) })
		panels = append(panels, p)
	}
	return panels
}

// linePanels returns one line chart for each operation that was benchmarked at several input sizes. Each variant of
// the operation is drawn as a separate line.
func linePanels(results []suite.Result) (panels []chart.Panel) {
	for _, group := range groupBy(results, func(r suite.Result) string { return parseSizedWorkload(r).title }) {
		p := chart.Panel{Title: parseSizedWorkload(group[0]).title, X: chart.Axis{Log: true}, Y: chart.Axis{Log: true}}
		add := func(name string, size chart.Tick, y float64) {
			i := slices.IndexFunc(p.Lines, func(l chart.Line) bool { return l.Name == name })
			if i < 0 {
				i = len(p.Lines)
				line := chart.Line{Name: name, Color: chart.Color(i), Width: 2, Dashes: chart.Dashes(i), Dots: true}
				if name == "memcpy" {
					line.Color = referenceColor
				}
				p.Lines = append(p.Lines, line)
			}
			l := &p.Lines[i]
			if !slices.ContainsFunc(l.Points, func(at chart.Point) bool { return at.X == size.Value }) {
				l.Points = append(l.Points, chart.Point{X: size.Value, Y: y})
			}
			if !slices.Contains(p.X.Ticks, size) {
				p.X.Ticks = append(p.X.Ticks, size)
			}
		}
		for _, r := range group {
			s := parseSizedWorkload(r)
			p.X.Label, p.Y.Label = s.unit, r.Unit
			add(s.kind, s.Tick, r.Value)
			if against, _, _ := strings.Cut(r.Against, ", "); against != "" {
				add(against, s.Tick, r.AgainstValue)
			}
		}
		panels = append(panels, p)
	}
	return panels
}

// sizedWorkload is a parsed workload name that includes an input size. For "new epoch, keyed, 1000 samples", title is
// "new epoch", kind is "keyed", unit is "samples", and Tick holds the size, 1000.
type sizedWorkload struct {
	title, kind, unit string
	chart.Tick
}

func parseSizedWorkload(r suite.Result) (s sizedWorkload) {
	words := strings.Split(r.Workload, ", ")
	last := words[len(words)-1]
	number, unit, _ := strings.Cut(last, " ")
	s.Value, _ = strconv.ParseFloat(number, 64)
	s.Label, s.unit = chart.FormatNumber(s.Value), strings.TrimSuffix(unit, "s")+"s"
	if power := slices.Index([]string{"B", "KiB", "MiB", "GiB"}, unit); power >= 0 {
		s.Value = math.Ldexp(s.Value, 10*power)
		s.Label = last
		s.unit = "size"
	}
	s.title = words[0]
	if len(words) > 2 {
		s.kind = words[1]
	}
	if r.Measure == "allreduce" {
		s.title, s.kind = "all-reduce", words[0]
	}
	return s
}

// groupBy groups results by key, preserving their order.
func groupBy(results []suite.Result, key func(suite.Result) string) (groups [][]suite.Result) {
	for _, r := range results {
		if i := slices.IndexFunc(groups, func(group []suite.Result) bool { return key(group[0]) == key(r) }); i >= 0 {
			groups[i] = append(groups[i], r)
		} else {
			groups = append(groups, []suite.Result{r})
		}
	}
	return groups
}
