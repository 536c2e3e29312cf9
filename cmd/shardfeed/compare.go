package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
)

// comparison is a run of train --compare. It trains once for each entry.
type comparison struct {
	entries []entry
	out     string // directory for compare.png, compare.svg and compare.json
	json    bool   // print JSON instead of a table
	steps   int    // of each run, for the progress bar
	// train trains for an entry and writes the output of train --json to stdout.
	train func(ctx context.Context, e entry, stdout io.Writer) error
}

// entry is one run of a comparison, written as N or N+syncbn.
type entry struct {
	ranks  int
	syncBN bool
}

const syncBN = "+syncbn"

func (e entry) String() string {
	if e.syncBN {
		return strconv.Itoa(e.ranks) + syncBN
	}
	return strconv.Itoa(e.ranks)
}

// parseEntries parses a list such as 1,2,4,4+syncbn. It allows as many entries as
// there are colors for the picture.
func parseEntries(list string) (entries []entry, err error) {
	for item := range strings.SplitSeq(list, ",") {
		ranks, sync := strings.CutSuffix(strings.TrimSpace(item), syncBN)
		n, err := strconv.Atoi(ranks)
		e := entry{n, sync}
		switch {
		case err != nil || n < 1:
			return nil, fmt.Errorf("--compare %s: %q is not valid: give numbers of ranks, at least 1, with or without +syncbn, as in 1,2,4,4+syncbn", list, item)
		case slices.Contains(entries, e):
			return nil, fmt.Errorf("--compare %s: %v appears twice", list, e)
		}
		entries = append(entries, e)
	}
	if len(entries) > len(colors) {
		return nil, fmt.Errorf("--compare has %d entries: give at most %d", len(entries), len(colors))
	}
	return entries, nil
}

// trial is the run of an entry, as in compare.json.
type trial struct {
	outcome
	Losses     []lossAt     `json:"losses"`
	Accuracies []accuracyAt `json:"accuracies"`

	steps int
}

// outcome is the result of a trial, as printed with --json.
type outcome struct {
	Entry   string          `json:"entry"`
	Ranks   int             `json:"ranks"`
	SyncBN  bool            `json:"syncbn"`
	SpeedUp float64         `json:"speed_up"` // time of the first entry divided by the time of this one
	Summary json.RawMessage `json:"summary"`  // as printed by train --json

	summary summary
}

// lossAt is the finite loss of a step. Steps count from 1.
type lossAt struct {
	Step int     `json:"step"`
	Loss float64 `json:"loss"`
}

// accuracyAt is the test accuracy after a step.
type accuracyAt struct {
	Step     int     `json:"step"`
	Accuracy float64 `json:"test_accuracy"`
}

// run trains once for each entry, prints the results and draws them. If a run
// fails, it stops and draws nothing.
func (c *comparison) run(ctx context.Context, stdout io.Writer) error {
	if err := cli.MakeOutputDir(c.out); err != nil { // report it before training
		return fmt.Errorf("--out: %w", err)
	}
	width := len("entry")
	for _, e := range c.entries {
		width = max(width, len(e.String()))
	}
	row := func(format string, values ...any) error {
		_, err := fmt.Fprintf(stdout, "%-*s"+format+"\n", append([]any{width}, values...)...)
		return err
	}
	if !c.json {
		if err := row("  ranks  accuracy    loss  seconds  samples/s  speed-up", "entry"); err != nil {
			return err
		}
	}
	var trials []*trial
	for _, e := range c.entries {
		t, err := c.trial(ctx, e)
		if err != nil {
			return fmt.Errorf("--compare, entry %v: %w", e, err)
		}
		trials = append(trials, t)
		t.SpeedUp = trials[0].summary.Seconds / t.summary.Seconds
		if c.json {
			err = json.NewEncoder(stdout).Encode(t.outcome)
		} else {
			s := t.summary
			err = row("  %5d  %6.2f %%  %6.4f  %7.1f  %9.0f  %8.2f", t.Entry, t.Ranks, 100*s.Accuracy, s.Loss, s.Seconds, s.Rate, t.SpeedUp)
		}
		if err != nil {
			return err
		}
	}
	return c.write(trials)
}

// trial runs the training of an entry.
func (c *comparison) trial(ctx context.Context, e entry) (*trial, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out, in := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		in.CloseWithError(c.train(ctx, e, in)) // nil is the reader's io.EOF
	}()
	bar := cli.ProgressBar{Format: e.String() + ": step %d / %d"}
	defer bar.Clear()
	t := &trial{outcome: outcome{Entry: e.String(), Ranks: e.ranks, SyncBN: e.syncBN}}
	err := t.read(out, func(steps int) { bar.Set(steps, c.steps) })
	if err != nil {
		cancel()
		out.CloseWithError(err)
	}
	<-ended
	return t, err
}

// read reads the output of train --json to its end and calls step for each step.
// It ignores unknown objects, and losses that are null because they were not
// finite.
func (t *trial) read(stdout io.Reader, step func(steps int)) error {
	lines := bufio.NewReader(stdout)
	for n := 1; ; n++ {
		line, err := lines.ReadBytes('\n')
		switch {
		case err == io.EOF && t.Summary == nil:
			return errors.New("train ended without a summary")
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
		var l struct {
			Epoch    *int     `json:"epoch"`
			Step     *int     `json:"step"`
			Loss     *float64 `json:"loss"`
			Accuracy *float64 `json:"test_accuracy"`
			World    *int     `json:"world"`
		}
		if err := json.Unmarshal(line, &l); err != nil {
			return fmt.Errorf("line %d from train is not from train --json: %w: %.100q", n, err, line)
		}
		switch {
		case l.Step != nil:
			t.steps++
			if l.Loss != nil {
				t.Losses = append(t.Losses, lossAt{t.steps, *l.Loss})
			}
			step(t.steps)
		case l.Epoch != nil && l.Accuracy != nil:
			t.add(*l.Accuracy)
		case l.World != nil:
			t.Summary, t.summary.Loss = line, number(math.NaN())
			if err := json.Unmarshal(line, &t.summary); err != nil {
				return fmt.Errorf("line %d from train: %w: %.100q", n, err, line)
			}
			t.add(t.summary.Accuracy)
		}
	}
}

// add adds a test accuracy, unless the summary repeats the one of the last epoch.
func (t *trial) add(accuracy float64) {
	test := accuracyAt{t.steps, accuracy}
	if !slices.Contains(t.Accuracies, test) {
		t.Accuracies = append(t.Accuracies, test)
	}
}

// write writes compare.json, compare.png and compare.svg.
func (c *comparison) write(trials []*trial) error {
	data, err := json.Marshal(trials)
	if err != nil {
		return err
	}
	png, svg, err := drawTrials(trials)
	if err != nil {
		return err
	}
	for name, content := range map[string][]byte{"compare.json": append(data, '\n'), "compare.png": png, "compare.svg": svg} {
		if err := replace(filepath.Join(c.out, name), content); err != nil {
			return fmt.Errorf("--out: %w", err)
		}
	}
	return nil
}

// replace replaces the content of a file atomically.
func replace(name string, content []byte) error {
	temp := name + ".tmp-" + rand.Text()
	err := os.WriteFile(temp, content, 0o666)
	if err == nil {
		err = os.Rename(temp, name)
	}
	if err != nil {
		os.Remove(temp)
	}
	return err
}

// trainAlone returns a function that runs the train command for an entry in
// another process, which doesn't outlive this one.
func trainAlone(args []string) func(context.Context, entry, io.Writer) error {
	return func(ctx context.Context, e entry, stdout io.Writer) error {
		self, err := os.Executable()
		if err != nil {
			return err
		}
		args := slices.Concat([]string{"train"}, args, []string{
			"--compare=", "--out=", "--json", fmt.Sprintf("--nproc=%d", e.ranks), fmt.Sprintf("--syncbn=%t", e.syncBN),
		})
		cmd := exec.CommandContext(ctx, self, args...)
		cmd.Stdout, cmd.Stderr = stdout, os.Stderr
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		cmd.WaitDelay = 10 * time.Second // longer than ranks get to stop
		cmd.SysProcAttr = dieWithParent()
		runtime.LockOSThread() // the child dies with the thread that started it
		defer runtime.UnlockOSThread()
		err = cmd.Run()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	}
}
