package loader

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

// rendezvousPlan is a plan whose steps 1 and 2 of epoch 0 block until both are being computed concurrently. Step 2 of
// epoch 1 panics.
type rendezvousPlan struct {
	Plan
	meet chan bool
}

func (m rendezvousPlan) Indexed(epoch int) (int, func(int) batch.Step) {
	return 3, func(index int) batch.Step {
		sample := 10*epoch + index
		switch sample {
		case 1:
			<-m.meet
		case 2:
			m.meet <- true
		case 12:
			panic("no such step")
		}
		return batch.Step{Epoch: epoch, Index: index, Samples: []int{sample}}
	}
}

func TestIndexedStepsAreComputedConcurrently(t *testing.T) {
	fetch := func(_ context.Context, s batch.Step) ([]int, error) { return s.Samples, nil }
	l := New(rendezvousPlan{meet: make(chan bool)}, fetch, Config{Workers: 2})
	var got []int
	var last error
	for samples, err := range l.Epochs(t.Context(), 0, 1, 2) {
		got, last = append(got, samples...), err
	}
	if want := []int{1, 2, 10, 11}; !slices.Equal(got, want) || l.Stats().Samples != len(want) {
		t.Errorf("got %v and %+v, want %v", got, l.Stats(), want)
	}
	if e, ok := errors.AsType[*Error](last); !ok || e.Epoch != 1 || e.Step != 2 {
		t.Errorf("got %v, want an error in step 2 of epoch 1", last)
	}
}
