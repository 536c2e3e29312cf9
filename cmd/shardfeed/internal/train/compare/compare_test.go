package compare

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestParseEntries(t *testing.T) {
	for list, want := range map[string][]Entry{
		"1":                     {{1, false}},
		"1,2,4,4+syncbn":        {{1, false}, {2, false}, {4, false}, {4, true}},
		" 2 , 1+syncbn":         {{2, false}, {1, true}},
		"8,7,6,5,4,3,2,1":       {{8, false}, {7, false}, {6, false}, {5, false}, {4, false}, {3, false}, {2, false}, {1, false}},
		"100+syncbn,99":         {{100, true}, {99, false}},
		"1,1+syncbn,2+syncbn,2": {{1, false}, {1, true}, {2, true}, {2, false}},
	} {
		if got, err := ParseEntries(list); err != nil || !slices.Equal(got, want) {
			t.Errorf("ParseEntries(%q) = %v, %v; want %v", list, got, err, want)
		}
	}
	const form = "1,2,4,4+syncbn" // the example of valid syntax in the error message
	for list, says := range map[string][]string{
		"":                   {`""`, form},
		"0":                  {`"0"`, form, "a positive number"},
		"-2":                 {`"-2"`, form},
		"x":                  {`"x"`, form},
		"4+foo":              {`"4+foo"`, form},
		"4+syncbn+syncbn":    {`"4+syncbn+syncbn"`, form},
		"+syncbn":            {`"+syncbn"`, form},
		"1,,2":               {`""`, form},
		"1,2,":               {`""`, form},
		"1 2":                {`"1 2"`, form},
		"2.5":                {`"2.5"`, form},
		"1,2,1":              {"1 appears twice"},
		"2+syncbn,02+syncbn": {"2+syncbn appears twice"},
		"1,2,3,4,5,6,7,8,9":  {"9 entries", "at most 8"},
	} {
		entries, err := ParseEntries(list)
		if err == nil {
			t.Errorf("%q: %v and no error", list, entries)
			continue
		}
		for _, words := range append(says, "--compare") {
			if !strings.Contains(err.Error(), words) {
				t.Errorf("%q: the message does not say %q: %v", list, words, err)
			}
		}
	}
}

// The losses, accuracies and summary are parsed from a training run's JSON output. Unknown objects are ignored.
func TestReadOutputParsesMetrics(t *testing.T) {
	const printed = `{"epoch":0,"step":0,"loss":2.5}
{"epoch":0,"step":1,"loss":1.5}
{"checkpoint":"step-2"}
{"epoch":0,"test_accuracy":0.5}
{"epoch":1,"step":0,"loss":null}
{"epoch":1,"step":1,"loss":1.25,"rate":0.1}
null
{"test_accuracy":0.75,"test_loss":0.5,"world":2,"steps":3,"samples_per_second":1000,"seconds":1.5,"overlap":0.875}
`
	var tr trial
	var steps []int
	if err := tr.readOutput(strings.NewReader(printed), func(n int) { steps = append(steps, n) }); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(tr.Losses, []stepLoss{{1, 2.5}, {2, 1.5}, {4, 1.25}}) || !slices.Equal(steps, []int{1, 2, 3, 4}) {
		t.Errorf("got losses %v and steps %v, want [{1 2.5} {2 1.5} {4 1.25}] and [1 2 3 4]", tr.Losses, steps)
	}
	if want := []stepAccuracy{{2, 0.5}, {4, 0.75}}; !slices.Equal(tr.Accuracies, want) {
		t.Errorf("accuracies %v, want %v", tr.Accuracies, want)
	}
	if s := tr.summary; s.Accuracy != 0.75 || s.Loss != 0.5 || s.Rate != 1000 || s.Seconds != 1.5 {
		t.Errorf("got summary %+v, want accuracy 0.75, loss 0.5, rate 1000 and 1.5 seconds", s)
	}
	if lines := strings.Split(printed, "\n"); strings.TrimSpace(string(tr.Summary)) != lines[len(lines)-2] {
		t.Errorf("got raw summary %s, want the last line of the output", tr.Summary)
	}
}

// The accuracy in a run's summary is recorded as a separate point only if the run stopped mid-epoch. Otherwise it
// would duplicate the last epoch's accuracy.
func TestReadOutputDoesNotDuplicateFinalAccuracy(t *testing.T) {
	for printed, want := range map[string][]stepAccuracy{
		`{"epoch":0,"step":0,"loss":1}
{"epoch":0,"test_accuracy":0.5}
{"test_accuracy":0.5,"world":1}
`: {{1, 0.5}},
		`{"epoch":0,"step":0,"loss":1}
{"test_accuracy":0.5,"world":1}
`: {{1, 0.5}},
		`{"epoch":0,"test_accuracy":0.5}
{"epoch":1,"step":0,"loss":1}
{"test_accuracy":0.5,"world":1}
`: {{0, 0.5}, {1, 0.5}},
	} {
		var tr trial
		if err := tr.readOutput(strings.NewReader(printed), func(int) {}); err != nil || !slices.Equal(tr.Accuracies, want) {
			t.Errorf("%s: %v, want %v, %v", printed, tr.Accuracies, want, err)
		}
	}
}

// A null loss in the JSON output is treated as missing, not as 0.
func TestReadOutputSkipsNullLoss(t *testing.T) {
	var tr trial
	const printed = `{"epoch":0,"step":0,"loss":null}
{"test_accuracy":0.1,"test_loss":null,"world":1}
`
	if err := tr.readOutput(strings.NewReader(printed), func(int) {}); err != nil || len(tr.Losses) > 0 || !math.IsNaN(tr.summary.Loss) {
		t.Errorf("got losses %v, summary %+v and error %v; want no losses and a NaN test loss", tr.Losses, tr.summary, err)
	}
}

func TestReadOutputRejectsMalformedOutput(t *testing.T) {
	const step, end = `{"epoch":0,"step":0,"loss":1}` + "\n", `{"test_accuracy":0.5,"world":1}` + "\n"
	for printed, says := range map[string][]string{
		"":                                 {"without printing a summary"},
		step:                               {"without printing a summary"},
		step + strings.TrimSpace(end):      {"without printing a summary"}, // truncated before the final newline
		step + "hello\n" + end:             {"line 2", "training process's JSON output", `"hello\n"`},
		step + "[rank 0] " + end:           {"line 2", "[rank 0]"},
		"\n" + end:                         {"line 1"},
		"7\n" + end:                        {"line 1", "number"},
		`{"epoch":"zero"}` + "\n" + end:    {"line 1", "epoch"},
		`{"world":1,"seconds":"x"}` + "\n": {"line 1", "seconds"},
		strings.Repeat("x", 1<<20) + "\n":  {"line 1", "xxx"},
	} {
		err := new(trial).readOutput(strings.NewReader(printed), func(int) {})
		if err == nil {
			t.Errorf("%.50q: no error", printed)
			continue
		}
		if len(err.Error()) > 400 {
			t.Errorf("%.50q: a message of %d bytes", printed, len(err.Error()))
		}
		for _, words := range says {
			if !strings.Contains(err.Error(), words) {
				t.Errorf("%.50q: the message does not say %q: %v", printed, words, err)
			}
		}
	}
}

// fakeSteps is the total number of steps in the two epochs of a fake run.
const fakeSteps = 200

// fakeTrain prints the JSON output of a simulated training run. Runs with more ranks are faster but less accurate,
// and SyncBatchNorm improves the accuracy.
func fakeTrain(_ context.Context, e Entry, stdout io.Writer) error {
	accuracy := 0.97 - float64(e.Ranks)/100
	if e.SyncBN {
		accuracy += 0.03
	}
	for step := range fakeSteps {
		epoch, index := step/100, step%100
		fmt.Fprintf(stdout, `{"epoch":%d,"step":%d,"loss":%g}`+"\n", epoch, index, 2.3*math.Exp(-float64(step)/float64(40+10*e.Ranks))+0.1+0.05*float64(step%7))
		if index == 99 {
			fmt.Fprintf(stdout, `{"epoch":%d,"test_accuracy":%g}`+"\n", epoch, accuracy-0.05*float64(1-epoch))
		}
	}
	_, err := fmt.Fprintf(stdout, `{"test_accuracy":%g,"test_loss":%g,"world":%d,"samples_per_second":%d,"seconds":%g}`+"\n",
		accuracy, 0.08+0.01*float64(e.Ranks), e.Ranks, 12000*e.Ranks, 40/float64(e.Ranks)+float64(len(e.String())))
	return err
}

func fakeComparison(t *testing.T, list string) *Comparison {
	t.Helper()
	entries, err := ParseEntries(list)
	if err != nil {
		t.Fatal(err)
	}
	return &Comparison{Entries: entries, Out: filepath.Join(t.TempDir(), "below", "out"), Steps: fakeSteps, Train: fakeTrain}
}

func TestComparisonPrintsTableAndWritesCharts(t *testing.T) {
	c := fakeComparison(t, "1,2,4,4+syncbn")
	var out strings.Builder
	if err := c.Run(t.Context(), &out); err != nil {
		t.Fatal(err)
	}
	const want = `
entry     ranks  accuracy    loss  seconds  samples/s  speed-up
1             1   96.00 %  0.0900     41.0      12000      1.00
2             2   95.00 %  0.1000     21.0      24000      1.95
4             4   93.00 %  0.1200     11.0      48000      3.73
4+syncbn      4   96.00 %  0.1200     18.0      48000      2.28
`
	if got := "\n" + out.String(); got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}

	// The output directory contains the PNG and SVG charts, and their data as JSON.
	files, err := os.ReadDir(c.Out)
	if err != nil || len(files) != 3 {
		t.Errorf("ReadDir = %v, %v; want 3 files", files, err)
	}
	data, err := os.ReadFile(filepath.Join(c.Out, "compare.json"))
	if err != nil {
		t.Fatal(err)
	}
	var trials []*trial
	if err := json.Unmarshal(data, &trials); err != nil || len(trials) != 4 {
		t.Fatalf("compare.json has %d trials, want 4; error: %v", len(trials), err)
	}
	if last := trials[3]; last.Entry != "4+syncbn" || last.Ranks != 4 || !last.SyncBN || len(last.Losses) != fakeSteps || len(last.Accuracies) != 2 {
		t.Errorf("the last trial is %+v, want 4+syncbn with %d losses and 2 accuracies", last, fakeSteps)
	}
	for name, start := range map[string]string{"compare.png": "\x89PNG", "compare.svg": "<?xml"} {
		if got, err := os.ReadFile(filepath.Join(c.Out, name)); err != nil || !bytes.HasPrefix(got, []byte(start)) {
			t.Errorf("%s begins with %.10q, %v", name, got, err)
		}
	}
}

func TestComparisonPrintsJSON(t *testing.T) {
	c := fakeComparison(t, "2,1+syncbn")
	c.JSON = true
	var out strings.Builder
	if err := c.Run(t.Context(), &out); err != nil {
		t.Fatal(err)
	}
	const want = `{"entry":"2","ranks":2,"syncbn":false,"speed_up":1,"summary":{"test_accuracy":0.95,"test_loss":0.1,"world":2,"samples_per_second":24000,"seconds":21}}
{"entry":"1+syncbn","ranks":1,"syncbn":true,"speed_up":0.4375,"summary":{"test_accuracy":0.99,"test_loss":0.09,"world":1,"samples_per_second":12000,"seconds":48}}
`
	if out.String() != want {
		t.Errorf("got %s\nwant %s", out.String(), want)
	}
}

// A comparison stops at the first training run that fails. The error identifies that run, and existing charts are not
// overwritten.
func TestComparisonStopsAtFirstFailure(t *testing.T) {
	errDisk := errors.New("disk full")
	for what, fail := range map[string]func(context.Context, io.Writer) error{
		"at once": func(context.Context, io.Writer) error { return errDisk },
		"in the midst": func(_ context.Context, w io.Writer) error {
			fmt.Fprintln(w, `{"epoch":0,"step":0,"loss":1}`)
			return errDisk
		},
		"in a line":  func(_ context.Context, w io.Writer) error { fmt.Fprint(w, `{"epoch":0,"st`); return errDisk },
		"at the end": func(ctx context.Context, w io.Writer) error { fakeTrain(ctx, Entry{2, false}, w); return errDisk },
	} {
		c := fakeComparison(t, "1,2,4")
		var ran []Entry
		c.Train = func(ctx context.Context, e Entry, w io.Writer) error {
			ran = append(ran, e)
			if e.Ranks == 2 {
				return fail(ctx, w)
			}
			return fakeTrain(ctx, e, w)
		}
		if err := os.MkdirAll(c.Out, 0o777); err != nil {
			t.Fatal(err)
		}
		old := filepath.Join(c.Out, "compare.png")
		if err := os.WriteFile(old, []byte("old"), 0o666); err != nil {
			t.Fatal(err)
		}
		err := c.Run(t.Context(), io.Discard)
		if !errors.Is(err, errDisk) || !strings.Contains(err.Error(), "entry 2") {
			t.Errorf("%s: Run returned error %v, want %v for entry 2", what, err, errDisk)
		}
		if len(ran) != 2 {
			t.Errorf("%s: ran %v, want only the first 2 entries", what, ran)
		}
		text, err := os.ReadFile(old)
		if files, _ := os.ReadDir(c.Out); err != nil || string(text) != "old" || len(files) != 1 {
			t.Errorf("%s: got files %v, chart %q and error %v; want only the old chart", what, files, text, err)
		}
	}
}

// A training run that prints invalid output is stopped before Run returns, even if it hangs or keeps printing.
// Canceling the context also stops the run.
func TestComparisonStopsRunOnBadOutputOrCancellation(t *testing.T) {
	c := fakeComparison(t, "1")
	for what, goOn := range map[string]func(context.Context, io.Writer) error{
		"waits": func(ctx context.Context, _ io.Writer) error { <-ctx.Done(); return context.Cause(ctx) },
		"prints": func(_ context.Context, w io.Writer) error {
			for {
				if _, err := fmt.Fprintln(w, "hello again"); err != nil {
					return err
				}
			}
		},
	} {
		ended := false
		c.Train = func(ctx context.Context, _ Entry, w io.Writer) error {
			defer func() { ended = true }()
			fmt.Fprintln(w, "hello")
			return goOn(ctx, w)
		}
		if err := c.Run(t.Context(), io.Discard); err == nil || !strings.Contains(err.Error(), `"hello\n"`) {
			t.Errorf("run that %s after an invalid line: got error %v, want one that quotes the line", what, err)
		}
		if !ended {
			t.Errorf("a run that %s after an invalid line was not stopped", what)
		}
	}

	ctx, cancel := context.WithCancelCause(t.Context())
	why := errors.New("interrupt")
	c.Train = func(ctx context.Context, _ Entry, w io.Writer) error {
		cancel(why)
		<-ctx.Done()
		return context.Cause(ctx)
	}
	if err := c.Run(ctx, io.Discard); !errors.Is(err, why) {
		t.Errorf("after cancellation, Run returned error %v, want %v", err, why)
	}
}

// If the --out directory cannot be created, Run returns an error before training starts.
func TestComparisonFailsIfOutputDirCannotBeCreated(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	c := Comparison{Entries: []Entry{{1, false}}, Out: filepath.Join(file, "out"), Train: func(context.Context, Entry, io.Writer) error {
		t.Error("Train was called although the output directory cannot be created")
		return nil
	}}
	if err := c.Run(t.Context(), io.Discard); err == nil || !strings.Contains(err.Error(), file) || !strings.Contains(err.Error(), "--out") {
		t.Errorf("Run returned error %v, want one that mentions --out and %s", err, file)
	}
}

// fakeTrials runs fakeTrain for each entry, and returns the parsed results.
func fakeTrials(t *testing.T, entries ...Entry) (trials []*trial) {
	t.Helper()
	for _, e := range entries {
		var out bytes.Buffer
		if err := fakeTrain(t.Context(), e, &out); err != nil {
			t.Fatal(err)
		}
		tr := &trial{outcome: outcome{Entry: e.String(), Ranks: e.Ranks, SyncBN: e.SyncBN}}
		if err := tr.readOutput(&out, func(int) {}); err != nil {
			t.Fatal(err)
		}
		trials = append(trials, tr)
	}
	return trials
}

// Each panel of the PNG chart shows every training run in its assigned color, and the SVG chart contains all labels.
func TestChartShowsAllRunsAndLabels(t *testing.T) {
	if testing.Short() {
		t.Skip("slow, and has no concurrency for the race detector to check")
	}
	trials := fakeTrials(t, Entry{1, false}, Entry{2, false}, Entry{4, false}, Entry{4, true})
	data, svg, err := drawTrials(trials)
	if err != nil {
		t.Fatal(err)
	}
	picture, err := png.Decode(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	size := picture.Bounds().Size()
	if size != (image.Point{2400, 600}) {
		t.Errorf("the chart's size is %v, want (2400,600)", size)
	}
	for panel, want := range []struct{ top, dots int }{{size.Y / 3, 100}, {size.Y / 3, 100}, {0, 300}} { // top excludes the legend
		count := countPixelsByColor(picture, panel, want.top)
		for i := range trials {
			if n := count[chart.Color(i)]; n < want.dots {
				t.Errorf("panel %d has %d dots in the colour of trial %d", panel, n, i)
			}
		}
		if n := count[color.NRGBA{0xFF, 0xFF, 0xFF, 0xFF}]; n < size.X*size.Y/12 {
			t.Errorf("panel %d has only %d white dots", panel, n)
		}
	}
	var texts []string
	for d := xml.NewDecoder(bytes.NewReader(svg)); ; {
		token, err := d.Token()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if text, ok := token.(xml.CharData); ok {
			texts = append(texts, strings.TrimSpace(string(text)))
		}
	}
	for _, want := range []string{
		"Training loss", "loss (mean of 4 steps)", "step", "0.2", "2", "1 rank", "2 ranks", "4 ranks", "4 ranks + SyncBN",
		"Test accuracy", "accuracy (%)", "92", "200", "Time", "seconds", "41", "21", "11", "18",
	} {
		if !slices.Contains(texts, want) {
			t.Errorf("no text %q in %q", want, texts)
		}
	}
}

// countPixelsByColor counts the pixels of each color in one of the chart's three panels, ignoring the rows above top.
func countPixelsByColor(picture image.Image, panel, top int) map[color.NRGBA]int {
	count, size := map[color.NRGBA]int{}, picture.Bounds().Size()
	for x := panel * size.X / 3; x < (panel+1)*size.X/3; x++ {
		for y := top; y < size.Y; y++ {
			count[color.NRGBAModel.Convert(picture.At(x, y)).(color.NRGBA)]++
		}
	}
	return count
}

// Charts can be drawn for a run without results, for a single step with a loss of 0, and for many long runs, whose
// SVG must stay small.
func TestChartEdgeCases(t *testing.T) {
	if testing.Short() {
		t.Skip("slow, and has no concurrency for the race detector to check")
	}
	short := &trial{outcome: outcome{Entry: "1", Ranks: 1, summary: summary{Seconds: 0.01}}, Losses: []stepLoss{{1, 0}}, Accuracies: []stepAccuracy{{1, 1}}}
	empty := &trial{outcome: outcome{Entry: "2", Ranks: 2, summary: summary{Seconds: 12345}}}
	if _, _, err := drawTrials([]*trial{empty}); err != nil {
		t.Errorf("a run without any number: %v", err)
	}
	data, _, err := drawTrials([]*trial{short})
	if err != nil {
		t.Fatal(err)
	}
	picture, err := png.Decode(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	if n := countPixelsByColor(picture, 1, 0)[chart.Color(0)]; n < 50 {
		t.Errorf("a single accuracy has %d pixels", n)
	}

	var most []Entry
	for n := range chart.NumStyles {
		most = append(most, Entry{n + 1, false})
	}
	trials := fakeTrials(t, most...)
	for _, tr := range trials {
		tr.Losses, tr.steps = slices.Repeat(tr.Losses, 1000), 1000*fakeSteps
		for i := range tr.Losses {
			tr.Losses[i].Step = i + 1
		}
	}
	_, svg, err := drawTrials(trials)
	if err != nil {
		t.Fatal(err)
	}
	if len(svg) > 500e3 {
		t.Errorf("the SVG has %d bytes, want at most 500 kB", len(svg))
	}
}

func TestRunningMean(t *testing.T) {
	losses := []stepLoss{{1, 4}, {2, 2}, {3, 6}, {5, 0}, {6, 1}, {7, 8}, {9, 8}, {10, 3}}
	for window := 1; window <= len(losses)+1; window++ {
		for i, got := range runningMean(losses, window) {
			sum, n := 0.0, 0
			for k := max(0, i-window+1); k <= i; k++ {
				sum, n = sum+losses[k].Loss, n+1
			}
			if want := sum / float64(n); math.Abs(got.Loss-want) > 1e-12 || got.Step != losses[i].Step {
				t.Errorf("window %d: mean %d is %v, want %v", window, i, got, want)
			}
		}
	}
}
