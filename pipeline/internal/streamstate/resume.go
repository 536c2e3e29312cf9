package streamstate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/sampler"
)

// Next is how a run goes on.
type Next struct {
	Run
	At       [2]int   // the epoch, and the position in it
	Changes  []string // that the user has to allow
	Warnings []string
}

// Continue returns the run that goes on from a cursor with this state.
func (s State) Continue(d Data, c sampler.Cursor) (Next, error) {
	n := Next{Run: Run{State: s}}
	n.Sources = slices.Clone(s.Sources)
	n.Stages = slices.Clone(s.Stages)
	last := &n.Stages[len(n.Stages)-1]
	if d.Global%s.Slots != 0 || c.Global%s.Slots != 0 {
		return n, fault.Optionf("the global batch was %d, and is %d: a run with streams keeps its lanes, so use a multiple of %d", c.Global, d.Global, s.Slots)
	}
	n.At = [2]int{c.Epoch, c.Step * c.Global}
	if c.Step >= (last.Length+c.Global-1)/c.Global {
		n.At = [2]int{c.Epoch + 1, 0}
	}
	if s.Length == 0 && n.At[0] > 0 {
		return n, fmt.Errorf("it is in epoch %d, and a stream without a length has only epoch 0", n.At[0])
	}
	if slices.Compare(n.At[:], last.From[:]) < 0 {
		return n, fmt.Errorf("it is before row %d of epoch %d, where the run has changed: use a state that was saved before that", last.From[1], last.From[0])
	}
	if err := n.matchSources(d); err != nil {
		return n, err
	}
	return n, n.addStage(d)
}

// addStage begins a stage if the weights or the length have changed.
func (n *Next) addStage(d Data) error {
	last, next := n.Stages[len(n.Stages)-1], n.stage(d)
	weights := append(slices.Clip(last.Weights), make([]int, len(next.Weights)-len(last.Weights))...)
	if !slices.Equal(weights, next.Weights) {
		n.Changes = append(n.Changes, fmt.Sprintf("the weights were %s, and are %s", n.shares(weights), n.shares(next.Weights)))
	}
	if n.Length != d.length() {
		n.Changes = append(n.Changes, fmt.Sprintf("the length of an epoch was %s, and is %s", lengthText(n.Length), lengthText(d.length())))
	}
	if n.Changes == nil && next.Length == last.Length {
		return nil
	}
	if d.length() == 0 && n.At[0] > 0 {
		return errors.New("it is beyond epoch 0, which is the only one of a stream without a length: keep a length")
	}
	n.Length = d.length()
	last.To = n.At
	if n.At[1] >= next.Length {
		n.At = [2]int{n.At[0] + 1, 0}
	}
	next.From = n.At
	n.Stages = n.Stages[:len(n.Stages)-1]
	if last.To != last.From {
		n.Stages = append(n.Stages, last)
	}
	n.Stages = append(n.Stages, next)
	return nil
}

func lengthText(length int) string {
	if length == 0 {
		return "endless"
	}
	return fmt.Sprint(length)
}

// shares describes the weights of the sources.
func (n *Next) shares(weights []int) (all []string) {
	sum := 0
	for _, weight := range weights {
		sum += weight
	}
	for id, weight := range weights {
		if weight > 0 {
			all = append(all, fmt.Sprintf("%s: %.3g", cmp.Or(n.Sources[id].Name, fmt.Sprint(id)), float64(weight)/float64(sum)))
		}
	}
	return all
}
