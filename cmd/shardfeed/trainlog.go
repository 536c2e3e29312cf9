package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// reporter prints the progress and the result of a run: JSON on standard
// output with --json, else text. Only rank 0 prints.
type reporter struct {
	quiet       bool
	json        *json.Encoder // nil for text
	bar         cli.ProgressBar
	done, steps int
	epochs      int
}

// newReporter returns a reporter for a run that has made done of its updates.
func newReporter(o *trainOptions, rank, done, updates int) *reporter {
	if o.steps > 0 {
		updates = min(updates, o.steps)
	}
	r := &reporter{quiet: rank != 0, done: done, steps: updates, epochs: o.epochs, bar: cli.ProgressBar{Format: "step %d / %d"}}
	if o.json {
		r.json = json.NewEncoder(os.Stdout)
	}
	return r
}

func (r *reporter) step(epoch, step int, loss float64) error {
	r.done++
	switch {
	case r.quiet:
		return nil
	case r.json == nil:
		r.bar.Set(r.done, r.steps)
		return nil
	}
	return r.json.Encode(struct {
		Epoch int    `json:"epoch"`
		Step  int    `json:"step"`
		Loss  number `json:"loss"`
	}{epoch, step, number(loss)})
}

// number is null in JSON if it is infinite or NaN.
type number float64

// MarshalJSON implements json.Marshaler.
func (n number) MarshalJSON() ([]byte, error) {
	if x := float64(n); math.IsNaN(x) || math.IsInf(x, 0) {
		return []byte("null"), nil
	}
	return json.Marshal(float64(n))
}

func (r *reporter) epoch(epoch int, loss float64, score nn.Score) error {
	accuracy := score.All().Accuracy()
	switch {
	case r.quiet:
		return nil
	case r.json == nil:
		r.bar.Clear()
		trained := ""
		if !math.IsNaN(loss) { // it is if a resumed run only had to evaluate the epoch
			trained = fmt.Sprintf("loss %.4f, ", loss)
		}
		_, err := fmt.Fprintf(os.Stderr, "epoch %d of %d: %stest accuracy %.2f %%\n", epoch+1, r.epochs, trained, 100*accuracy)
		return err
	}
	return r.json.Encode(struct {
		Epoch    int     `json:"epoch"`
		Accuracy float64 `json:"test_accuracy"`
	}{epoch, accuracy})
}

func (r *reporter) summary(s summary) error {
	r.bar.Clear()
	switch {
	case r.quiet:
		return nil
	case r.json == nil:
		_, err := fmt.Print(s)
		return err
	}
	return r.json.Encode(s)
}

// String returns the summary as lines of at most 80 columns.
func (s summary) String() string {
	worst := -1
	for class, accuracy := range s.PerClass {
		if !math.IsNaN(float64(accuracy)) && (worst < 0 || accuracy < s.PerClass[worst]) {
			worst = class
		}
	}
	text := fmt.Sprintf("test accuracy  %.2f %% of %s", 100*s.Accuracy, cli.Count(s.Samples, "image"))
	if worst >= 0 {
		text += fmt.Sprintf(" (lowest: class %d, %.2f %%)", worst, 100*s.PerClass[worst])
	}
	text += fmt.Sprintf("\ntest loss      %.4f\n", s.Loss)
	text += fmt.Sprintf("training       %s, %s, %s on %s, %.1f s\n", cli.Count(s.Epochs, "epoch"), cli.Count(s.Steps, "step"), cli.Count(s.World, "rank"), s.Device, s.Seconds)
	text += fmt.Sprintf("speed          %.0f images/s, %.1f %% of the time waiting for data\n", s.Rate, 100*s.Wait)
	if s.Overflows > 0 {
		text += fmt.Sprintf("overflows      %d gradients were too large for bfloat16\n", s.Overflows)
	}
	return text
}

// samplesLog writes a line "epoch step sample sample …" for each step of a rank.
type samplesLog struct {
	dir  string // "" means no log
	rank int
	file *os.File // opened at the first step, after rank 0 has cut all logs
	line []byte
}

// samplesLogs matches the names of log files.
var samplesLogs = regexp.MustCompile(`^rank-\d+\.txt$`)

// cutSamplesLogs removes the steps from the cursor on from all logs in dir,
// since the run will write them again. A former run may have had more ranks.
// Rank 0 calls it before any rank writes, and locks dir.
func cutSamplesLogs(dir string, at sampler.Cursor) error {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return fmt.Errorf("--samples-log: %w", err)
	}
	if err := atomicdir.Lock(dir); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("--samples-log: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("--samples-log: %w", err)
	}
	for _, e := range entries {
		if !samplesLogs.MatchString(e.Name()) {
			continue
		}
		name := filepath.Join(dir, e.Name())
		text, err := os.ReadFile(name)
		if err != nil {
			return fmt.Errorf("--samples-log: %w", err)
		}
		kept, err := before(text, at)
		if err != nil {
			return fmt.Errorf("--samples-log: %s: %w", name, err)
		}
		if len(kept) == len(text) {
			continue
		}
		if err := replace(name, kept); err != nil {
			return fmt.Errorf("--samples-log: %w", err)
		}
	}
	return nil
}

// before returns the lines of a log before the cursor, without the incomplete
// line that a killed run may have left.
func before(text []byte, at sampler.Cursor) (kept []byte, err error) {
	n := 0
	for line := range bytes.Lines(text) {
		if n++; !bytes.HasSuffix(line, []byte("\n")) {
			break
		}
		var epoch, step int
		if _, err := fmt.Sscan(string(line), &epoch, &step); err != nil {
			return nil, fmt.Errorf("line %d is not \"epoch step sample …\": use another directory", n)
		}
		if epoch < at.Epoch || epoch == at.Epoch && step < at.Step {
			kept = append(kept, line...)
		}
	}
	return kept, nil
}

// write appends a line in a single write, so that a killed rank leaves complete
// lines.
func (l *samplesLog) write(s batch.Step) error {
	if l.dir == "" {
		return nil
	}
	if err := l.open(); err != nil {
		return err
	}
	l.line = strconv.AppendInt(l.line[:0], int64(s.Epoch), 10)
	l.line = append(l.line, ' ')
	l.line = strconv.AppendInt(l.line, int64(s.Index), 10)
	for _, sample := range s.Samples[:s.Rows()] {
		l.line = append(l.line, ' ')
		l.line = strconv.AppendInt(l.line, int64(sample), 10)
	}
	if _, err := l.file.Write(append(l.line, '\n')); err != nil {
		return fmt.Errorf("--samples-log: %w", err)
	}
	return nil
}

func (l *samplesLog) open() (err error) {
	if l.file != nil {
		return nil
	}
	l.file, err = os.OpenFile(filepath.Join(l.dir, fmt.Sprintf("rank-%d.txt", l.rank)), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o666)
	if err != nil {
		return fmt.Errorf("--samples-log: %w", err)
	}
	return nil
}

// Close closes the log, after creating it if there were no steps.
func (l *samplesLog) Close() error {
	if l.dir == "" {
		return nil
	}
	if err := l.open(); err != nil {
		return err
	}
	return l.file.Close()
}
