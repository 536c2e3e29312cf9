package compare

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
)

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

// summary has the fields of the last line of train --json that a comparison shows.
type summary struct {
	Accuracy float64 `json:"test_accuracy"`
	Loss     float64 `json:"test_loss"`
	Rate     float64 `json:"samples_per_second"`
	Seconds  float64 `json:"seconds"`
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

// read reads the output of train --json to its end and calls step for each step.
// It ignores unknown objects, and losses that are null because they were not
// finite.
func (t *trial) read(stdout io.Reader, step func(steps int)) error {
	lines := bufio.NewReader(stdout)
	for n := 1; ; n++ {
		line, err := lines.ReadBytes('\n')
		switch {
		case err == io.EOF && t.Summary == nil:
			return errors.New("the training process exited without printing a summary")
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
			return fmt.Errorf("failed to parse line %d of the training process's JSON output: %w; the line is %.100q", n, err, line)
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
			t.Summary = line
			t.summary.Loss = math.NaN() // if it is null
			if err := json.Unmarshal(line, &t.summary); err != nil {
				return fmt.Errorf("the training process printed an invalid JSON summary on line %d: %w; the line is %.100q", n, err, line)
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
