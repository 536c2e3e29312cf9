// Package compare implements "train --compare", which trains the same model with several world sizes, then prints and
// plots the results. An entry is one configuration to compare, and a trial is the training run for an entry.
package compare

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
)

// Comparison configures "train --compare", which trains once for each entry.
type Comparison struct {
	Entries []Entry
	Out     string // directory for compare.png, compare.svg and compare.json
	JSON    bool   // print JSON instead of a table
	Steps   int    // number of steps per run, for the progress bar
	// Train runs the training for e and writes the output of "train --json" to stdout.
	Train func(ctx context.Context, e Entry, stdout io.Writer) error
}

// Entry is one run of a comparison, written as N or N+syncbn.
type Entry struct {
	Ranks  int
	SyncBN bool
}

const syncBN = "+syncbn"

// String returns the entry as it is written in --compare.
func (e Entry) String() string {
	if e.SyncBN {
		return strconv.Itoa(e.Ranks) + syncBN
	}
	return strconv.Itoa(e.Ranks)
}

// ParseEntries parses a list such as "1,2,4,4+syncbn". The number of entries is limited to the number of chart
// colors.
func ParseEntries(list string) (entries []Entry, err error) {
	for item := range strings.SplitSeq(list, ",") {
		ranks, sync := strings.CutSuffix(strings.TrimSpace(item), syncBN)
		n, err := strconv.Atoi(ranks)
		e := Entry{n, sync}
		switch {
		case err != nil || n < 1:
			return nil, fmt.Errorf("invalid --compare %s: entry %q must be a positive number of ranks with an optional +syncbn "+
				"suffix, such as 1,2,4,4+syncbn", list, item)
		case slices.Contains(entries, e):
			return nil, fmt.Errorf("invalid --compare %s: entry %v appears twice", list, e)
		}
		entries = append(entries, e)
	}
	if len(entries) > chart.NumStyles {
		return nil, fmt.Errorf("--compare has %d entries, but at most %d are supported", len(entries), chart.NumStyles)
	}
	return entries, nil
}

// Run trains once for each entry, then prints and plots the results. If a training run fails, Run stops without
// writing any charts.
func (c *Comparison) Run(ctx context.Context, stdout io.Writer) error {
	if err := cli.MakeOutputDir(c.Out); err != nil { // fail before training starts
		return fmt.Errorf("--out: %w", err)
	}
	width := len("entry")
	for _, e := range c.Entries {
		width = max(width, len(e.String()))
	}
	row := func(format string, values ...any) error {
		_, err := fmt.Fprintf(stdout, "%-*s"+format+"\n", append([]any{width}, values...)...)
		return err
	}
	if !c.JSON {
		if err := row("  ranks  accuracy    loss  seconds  samples/s  speed-up", "entry"); err != nil {
			return err
		}
	}
	var trials []*trial
	for _, e := range c.Entries {
		t, err := c.runTrial(ctx, e)
		if err != nil {
			return fmt.Errorf("--compare entry %v: %w", e, err)
		}
		trials = append(trials, t)
		t.SpeedUp = trials[0].summary.Seconds / t.summary.Seconds
		if c.JSON {
			err = json.NewEncoder(stdout).Encode(t.outcome)
		} else {
			s := t.summary
			err = row("  %5d  %6.2f %%  %6.4f  %7.1f  %9.0f  %8.2f", t.Entry, t.Ranks, 100*s.Accuracy, s.Loss, s.Seconds, s.Rate, t.SpeedUp)
		}
		if err != nil {
			return err
		}
	}
	return c.saveResults(trials)
}

// runTrial trains with the configuration e and collects the metrics from the run's output.
func (c *Comparison) runTrial(ctx context.Context, e Entry) (*trial, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out, in := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		in.CloseWithError(c.Train(ctx, e, in)) // if Train succeeds, the reader gets io.EOF
	}()
	bar := cli.ProgressBar{Format: e.String() + ": step %d / %d"}
	defer bar.Clear()
	t := &trial{outcome: outcome{Entry: e.String(), Ranks: e.Ranks, SyncBN: e.SyncBN}}
	err := t.readOutput(out, func(steps int) { bar.Set(steps, c.Steps) })
	if err != nil {
		cancel()
		out.CloseWithError(err)
	}
	<-ended
	return t, err
}

// saveResults writes compare.json, compare.png and compare.svg to the output directory.
func (c *Comparison) saveResults(trials []*trial) error {
	data, err := json.Marshal(trials)
	if err != nil {
		return err
	}
	png, svg, err := drawTrials(trials)
	if err != nil {
		return err
	}
	for name, content := range map[string][]byte{"compare.json": append(data, '\n'), "compare.png": png, "compare.svg": svg} {
		if err := atomicdir.WriteFile(filepath.Join(c.Out, name), content, atomicdir.FileOptions{}); err != nil {
			return fmt.Errorf("--out: %w", err)
		}
	}
	return nil
}
