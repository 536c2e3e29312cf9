package train

import (
	"encoding/json"
	"fmt"
	"math"
	"os"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// reporter prints training progress and results as text, or as JSON on standard output if --json is set. Only rank 0
// prints.
type reporter struct {
	quiet       bool
	json        *json.Encoder // nil for text output
	bar         cli.ProgressBar
	done, steps int
	epochs      int
}

// newReporter returns a reporter for the given rank. updates is the total number of optimizer steps, and done is the
// number already completed.
func newReporter(o *options, rank, done, updates int) *reporter {
	if o.steps > 0 {
		updates = min(updates, o.steps)
	}
	r := &reporter{quiet: rank != 0, done: done, steps: updates, epochs: o.epochs, bar: cli.ProgressBar{Format: "step %d / %d"}}
	if o.json {
		r.json = json.NewEncoder(os.Stdout)
	}
	return r
}

func (r *reporter) printStep(epoch, step int, loss float64) error {
	r.done++
	switch {
	case r.quiet:
		return nil
	case r.json == nil:
		r.bar.Set(r.done, r.steps)
		return nil
	}
	return r.json.Encode(struct {
		Epoch int       `json:"epoch"`
		Step  int       `json:"step"`
		Loss  jsonFloat `json:"loss"`
	}{epoch, step, jsonFloat(loss)})
}

// jsonFloat is a float64 that is encoded as JSON null if it is infinite or NaN.
type jsonFloat float64

// MarshalJSON implements json.Marshaler.
func (n jsonFloat) MarshalJSON() ([]byte, error) {
	if x := float64(n); math.IsNaN(x) || math.IsInf(x, 0) {
		return []byte("null"), nil
	}
	return json.Marshal(float64(n))
}

func (r *reporter) printEpoch(epoch int, loss float64, score nn.Score) error {
	accuracy := score.All().Accuracy()
	switch {
	case r.quiet:
		return nil
	case r.json == nil:
		r.bar.Clear()
		lossText := ""
		if !math.IsNaN(loss) { // it is NaN if a resumed run only had to evaluate the epoch
			lossText = fmt.Sprintf("loss %.4f, ", loss)
		}
		_, err := fmt.Fprintf(os.Stderr, "epoch %d of %d: %stest accuracy %.2f %%\n", epoch+1, r.epochs, lossText, 100*accuracy)
		return err
	}
	return r.json.Encode(struct {
		Epoch    int     `json:"epoch"`
		Accuracy float64 `json:"test_accuracy"`
	}{epoch, accuracy})
}

func (r *reporter) printSummary(s summary) error {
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
