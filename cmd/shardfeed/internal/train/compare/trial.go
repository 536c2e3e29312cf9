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

// trial holds the results and learning curves of one training run, as saved in compare.json.
type trial struct {
	outcome
	Losses     []stepLoss     `json:"losses"`
	Accuracies []stepAccuracy `json:"accuracies"`

	steps int
}

// outcome is the final result of one training run in a comparison, as printed with --json.
type outcome struct {
	Entry   string          `json:"entry"`
	Ranks   int             `json:"ranks"`
	SyncBN  bool            `json:"syncbn"`
	SpeedUp float64         `json:"speed_up"` // duration of the first run divided by the duration of this run
	Summary json.RawMessage `json:"summary"`  // as printed by train --json

	summary summary
}

// summary holds the final metrics that a comparison displays. It is parsed from the last line of "train --json".
type summary struct {
	Accuracy float64 `json:"test_accuracy"`
	Loss     float64 `json:"test_loss"`
	Rate     float64 `json:"samples_per_second"`
	Seconds  float64 `json:"seconds"`
}

// stepLoss is the training loss at one step. Steps are numbered from 1, and Loss is always finite.
type stepLoss struct {
	Step int     `json:"step"`
	Loss float64 `json:"loss"`
}

// stepAccuracy is the test accuracy after a step.
type stepAccuracy struct {
	Step     int     `json:"step"`
	Accuracy float64 `json:"test_accuracy"`
}

// readOutput parses the output of "train --json" until EOF and records the metrics in t. After each step, it calls
// onStep with the number of steps so far. It ignores unknown objects and null (non-finite) losses.
func (t *trial) readOutput(stdout io.Reader, onStep func(steps int)) error {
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
				t.Losses = append(t.Losses, stepLoss{t.steps, *l.Loss})
			}
			onStep(t.steps)
		case l.Epoch != nil && l.Accuracy != nil:
			t.addAccuracy(*l.Accuracy)
		case l.World != nil:
			t.Summary = line
			t.summary.Loss = math.NaN() // stays NaN if the JSON value is null
			if err := json.Unmarshal(line, &t.summary); err != nil {
				return fmt.Errorf("the training process printed an invalid JSON summary on line %d: %w; the line is %.100q", n, err, line)
			}
			t.addAccuracy(t.summary.Accuracy)
		}
	}
}

// addAccuracy records the test accuracy at the current step. It ignores duplicates, because the final summary may
// repeat the last epoch's accuracy.
func (t *trial) addAccuracy(accuracy float64) {
	test := stepAccuracy{t.steps, accuracy}
	if !slices.Contains(t.Accuracies, test) {
		t.Accuracies = append(t.Accuracies, test)
	}
}
