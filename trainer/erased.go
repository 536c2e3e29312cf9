package trainer

import (
	"errors"
	"hash/crc32"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
)

// New reinitializes a model, even one that has trained weights. It cannot fail for that, because the program may call
// Restore or Load next. So it keeps a copy of those weights, and the first step or Save fails if they are still lost.

var errWeightsErased = errors.New("trainer: the model already had weights, but trainer.New reinitialized them; " +
	"to keep them, set trainer.Config.KeepWeights (Run.DDP.KeepWeights if you use loop.Run), or create a new model to start from scratch")

func checksumValues(values []float32) uint32 {
	return crc32.Checksum(batch.Values("", values).Data, castagnoli)
}

// recordInitialWeights records the values that New has given to the parameters, except for those that it has kept.
// previous contains the values from before New. Those that are worth keeping and now lost go to d.erased.
func (d *DDP[B]) recordInitialWeights(previous weights, wereKept bool) error {
	initial, err := readWeights(d.params)
	if err != nil {
		return err
	}
	d.erasedInputs = map[*Param]modelstate.Uint8Input{}
	for p, values := range initial {
		old, hadValues := previous[p]
		if hadValues && wereKept {
			continue
		}
		wasUntrained := checksumValues(old) == p.initialChecksum || !slices.ContainsFunc(old, func(x float32) bool { return x != 0 })
		if !wasUntrained && !slices.Equal(old, values) {
			d.erased = previous
		}
		if state := modelstate.Of(p); state.Uint8 != modelstate.Undecided {
			d.erasedInputs[p], state.Uint8 = state.Uint8, modelstate.Undecided
		}
		p.initialChecksum = checksumValues(values)
	}
	return nil
}

// hasInitialWeights reports whether all parameters still have the values that New has initialized them with.
func (d *DDP[B]) hasInitialWeights() (bool, error) {
	current, err := readWeights(d.params)
	for p, values := range current {
		if checksumValues(values) != p.initialChecksum {
			return false, nil
		}
	}
	return true, err
}

// checkNoWeightsErased returns an error if New has erased the model's weights, and the program has not set any since.
// It then puts the erased weights back, so that the program can call New again to keep them.
func (d *DDP[B]) checkNoWeightsErased() error {
	if d.erased != nil {
		isInitial, err := d.hasInitialWeights()
		if err != nil {
			return err
		}
		if isInitial && !d.hasLoadedWeights() {
			d.erasedErr = errors.Join(errWeightsErased, d.erased.write())
			for p, input := range d.erasedInputs {
				modelstate.Of(p).Uint8 = input
			}
		}
		d.erased = nil
	}
	return d.erasedErr
}
