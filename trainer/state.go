package trainer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
)

// Save returns what a checkpoint needs: the values under the names of their
// parameters, and the optimizer's state under optimizer.STATE.PARAMETER. The
// caller owns the tensors. Save doesn't communicate, so one rank can call it alone.
//
// The tensors don't include the effect of pending steps. If there are any, Save warns,
// and adds a tensor that makes [DDP.Restore] fail.
func (d *DDP[B]) Save() ([]Tensor, error) {
	if err := d.checkNoWeightsErased(); err != nil {
		return nil, err
	}
	if d.pending > 0 {
		d.cfg.Log.Warn("this checkpoint is being saved in the middle of gradient accumulation, "+
			"so it omits the pending gradients, and DDP.Restore will reject it; "+
			"save when DDP.Pending is 0, or call DDP.Flush on all ranks before saving", "steps", d.pending)
	}
	tensors, err := d.paramTensors()
	if err != nil {
		return nil, err
	}
	if d.builtin != nil && d.builtin.HasOtherOwner() { // the state belongs to another DDP, such as that of the previous stage
		return append(tensors, d.markerTensors()...), nil
	}
	state := d.opt.State()
	for _, name := range slices.Sorted(maps.Keys(state)) {
		if n := state[name].Len(); n != d.grad.Len() {
			return nil, fmt.Errorf("trainer: cannot save the optimizer: state %s has %d values, "+
				"but the model has %d trainable values",
				name, n, d.grad.Len())
		}
		more, err := d.stateTensors(modelstate.OptimizerPrefix+name+".", state[name])
		if err != nil {
			return nil, err
		}
		tensors = append(tensors, more...)
	}
	return append(tensors, d.markerTensors()...), nil
}

// hasOptimizerState reports whether checkpoints include optimizer state for the parameter at the given index.
// Parameters that were frozen after New are excluded, so that the next training stage can restore the checkpoint.
func (d *DDP[B]) hasOptimizerState(param int) bool {
	return d.roles[param] == Trained && d.params[param].Role == Trained
}

// currentValue returns the memory that the model now uses for a parameter. If the layer is shared with a DDP that
// was created later, that memory is not part of d.value.
func (d *DDP[B]) currentValue(param int) Floats {
	at := d.ranges[param]
	if value := d.params[param].Value; value.Len() == at.To-at.From {
		return value
	}
	return d.value.Slice(at.From, at.To) // the program has cleared the parameter for a later stage
}

// paramTensors returns a copy of every parameter's values. During gradient accumulation, buffers are returned as they
// were after the last update.
func (d *DDP[B]) paramTensors() (tensors []Tensor, err error) {
	firstBuffer := d.value.Len() - len(d.savedBuffers)
	for i, at := range d.ranges {
		value := d.currentValue(i)
		if d.roles[i] == Buffer && d.pending > 0 {
			value = Floats{Host: d.savedBuffers[at.From-firstBuffer : at.To-firstBuffer]}
		}
		t, err := readTensor(at.Name, at.Shape, value)
		if err != nil {
			return nil, err
		}
		tensors = append(tensors, t)
	}
	return tensors, nil
}

// stateTensors splits an optimizer state vector, such as the momentum, into one tensor per trainable parameter. Each
// tensor is named prefix followed by the parameter's name.
func (d *DDP[B]) stateTensors(prefix string, state Floats) (tensors []Tensor, err error) {
	for i, at := range d.ranges {
		if !d.hasOptimizerState(i) {
			continue
		}
		t, err := readTensor(prefix+at.Name, at.Shape, state.Slice(at.From, at.To))
		if err != nil {
			return nil, err
		}
		tensors = append(tensors, t)
	}
	return tensors, nil
}

func readTensor(name string, shape []int, values Floats) (Tensor, error) {
	t := Tensor{Name: name, Shape: shape, Data: make([]float32, values.Len())}
	if err := values.Read(t.Data); err != nil {
		return Tensor{}, fmt.Errorf("trainer: failed to read tensor %s: %w", name, err)
	}
	return t, nil
}

// Restore continues from the tensors that Save returned after the given number
// of updates. Pending steps are dropped. Every rank calls Restore with the same
// tensors; if they differ, it fails on all ranks. The error names each tensor
// that is missing, unknown or has the wrong shape. To load only the weights, for a
// new run or for predictions, use [Load].
//
// Restore fails if the tensors were saved in the middle of gradient accumulation.
func (d *DDP[B]) Restore(ctx context.Context, updates int, tensors []Tensor) error {
	weightsAndState, markers := splitMarkers(tensors)
	value, state, err := d.flattenTensors(weightsAndState)
	mismatchErr := checkRanksAgree(ctx, d.group, []string{fmt.Sprintf("restored step %d", updates), fmt.Sprintf("restored values %08x", checksum(tensors))})
	if err := errors.Join(err, markers.checkComplete(updates), mismatchErr); err != nil {
		return err
	}
	for i, at := range d.ranges {
		if err := d.currentValue(i).Write(value[at.From:at.To]); err != nil {
			return fmt.Errorf("trainer: failed to restore the parameters: %w", err)
		}
	}
	if err := d.restoreOptimizer(state); err != nil {
		return fmt.Errorf("trainer: failed to restore the optimizer state: %w", err)
	}
	if err := fillZeros(d.grad); err != nil {
		return fmt.Errorf("trainer: failed to clear the accumulated gradients: %w", err)
	}
	d.reset()
	d.steps = updates
	d.erased, d.erasedErr = nil, nil
	isUntrained := false
	if updates == 0 {
		if isUntrained, err = d.hasInitialWeights(); err != nil {
			return err
		}
	}
	d.restoreMarkers(markers, updates, isUntrained)
	return nil
}

// restoreOptimizer loads state into the optimizer, and makes d the owner of that state.
func (d *DDP[B]) restoreOptimizer(state map[string][]float32) error {
	if err := d.claimOptimizer(); err != nil { // first discard any state from another DDP, whose length may differ
		return err
	}
	if err := d.opt.Restore(state); err != nil {
		return err
	}
	return d.claimOptimizer()
}

// flattenTensors copies checkpoint tensors into flat vectors: one for all parameter values, and one for each named
// optimizer state. It returns an error if a tensor is unknown, is missing or has the wrong shape.
func (d *DDP[B]) flattenTensors(tensors []Tensor) (value []float32, state map[string][]float32, err error) {
	var errs []error
	value, state = make([]float32, d.value.Len()), map[string][]float32{}
	found := map[string]bool{}
	for _, t := range tensors {
		name, dst := t.Name, value
		rest, isState := strings.CutPrefix(t.Name, modelstate.OptimizerPrefix)
		if isState {
			var s string
			s, name, _ = strings.Cut(rest, ".")
			if state[s] == nil {
				state[s] = make([]float32, d.grad.Len())
			}
			dst = state[s]
		}
		i := slices.IndexFunc(d.params, func(p *Param) bool { return p.Name == name })
		switch {
		case i < 0:
			errs = append(errs, fmt.Errorf("trainer: the checkpoint contains tensor %s, but the model has no such parameter",
				t.Name))
		case isState && !d.hasOptimizerState(i):
			errs = append(errs, fmt.Errorf("trainer: the checkpoint contains optimizer state %s, "+
				"but parameter %s is not trainable in this model", t.Name, name))
		case !t.matchesShape(d.params[i]):
			errs = append(errs, fmt.Errorf("trainer: tensor %s has shape %v in the checkpoint, but shape %v in the model",
				t.Name, t.Shape, d.params[i].Shape))
		default:
			copy(dst[d.ranges[i].From:], t.Data)
			found[t.Name] = true
		}
	}
	if errs != nil {
		return nil, nil, errors.Join(errs...)
	}
	prefixes := []string{""}
	for _, s := range slices.Sorted(maps.Keys(state)) {
		prefixes = append(prefixes, modelstate.OptimizerPrefix+s+".")
	}
	for _, prefix := range prefixes {
		for i, p := range d.params {
			if !found[prefix+p.Name] && (prefix == "" || d.hasOptimizerState(i)) {
				errs = append(errs, fmt.Errorf("trainer: the checkpoint is missing tensor %s", prefix+p.Name))
			}
		}
	}
	return value, state, errors.Join(errs...)
}
