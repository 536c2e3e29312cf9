package trainer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
)

// Marker tensors record facts about a checkpoint. Each is saved only if it applies. Their names have the prefix of the
// optimizer's state, so that programs which want only the weights ignore them.
const (
	markerPrefix = modelstate.OptimizerPrefix + "shardfeed."
	// pendingMarker holds the number of accumulated steps whose gradients the checkpoint lacks.
	pendingMarker = markerPrefix + "pending_steps"
	// dropoutMarker holds the two halves of modelstate.Masks.Previous.
	dropoutMarker = markerPrefix + "dropout"
	// booleansMarker is followed by the name of a parameter whose layer was trained on booleans as 0 and 1.
	booleansMarker = markerPrefix + "booleans."
)

const halfHashBits = modelstate.HashBits / 2

// markerTensors returns the markers for a checkpoint of d's current state.
func (d *DDP[B]) markerTensors() (markers []Tensor) {
	add := func(name string, values ...float32) {
		markers = append(markers, Tensor{Name: name, Shape: []int{len(values)}, Data: values})
	}
	for _, p := range d.params {
		if modelstate.Of(p).Uint8 == modelstate.Booleans {
			add(booleansMarker+p.Name, 1)
		}
	}
	if d.masks.IsUsed {
		add(dropoutMarker, float32(d.masks.Previous>>halfHashBits), float32(d.masks.Previous%(1<<halfHashBits)))
	}
	if d.pending > 0 {
		add(pendingMarker, float32(d.pending))
	}
	return markers
}

// markers maps the names of a checkpoint's marker tensors to their values.
type markers map[string][]float32

// splitMarkers separates the markers from the other tensors. A marker that this release does not know stays with the
// others.
func splitMarkers(tensors []Tensor) (others []Tensor, found markers) {
	found = markers{}
	others = slices.DeleteFunc(slices.Clone(tensors), func(t Tensor) bool {
		isMarker := t.Name == pendingMarker || t.Name == dropoutMarker || strings.HasPrefix(t.Name, booleansMarker)
		if isMarker {
			found[t.Name] = t.Data
		}
		return isMarker
	})
	return others, found
}

// checkComplete returns an error if the checkpoint was saved in the middle of gradient accumulation.
func (m markers) checkComplete(updates int) error {
	if _, ok := m[pendingMarker]; !ok {
		return nil
	}
	return fmt.Errorf("trainer: the checkpoint was saved in the middle of gradient accumulation, "+
		"so it lacks the gradients of the steps after update %d; restore a checkpoint that was saved when DDP.Pending was 0, "+
		"or remove the tensor %s from this one, and continue with the first batch after that update", updates, pendingMarker)
}

// uint8Input returns the form of uint8 input that the checkpoint's values of p were trained on.
func (m markers) uint8Input(p *Param) modelstate.Uint8Input {
	if _, ok := m[booleansMarker+p.Name]; ok {
		return modelstate.Booleans
	}
	return modelstate.Scaled
}

// restoreMarkers restores the state that m records. A checkpoint without a marker may be from a release before
// v0.13.0, and keeps that release's behavior. The exception is an untrained model, which has no markers yet.
func (d *DDP[B]) restoreMarkers(m markers, updates int, isUntrained bool) {
	for _, p := range d.params {
		isStillImported := updates == 0 && modelstate.Of(p).Uint8 == modelstate.Imported
		if input := m.uint8Input(p); input == modelstate.Booleans || !isUntrained && !isStillImported {
			modelstate.Of(p).Uint8 = input
		}
	}
	d.masks = modelstate.Masks{Rank: d.group.Rank(), Repeat: updates > 0}
	if halves := m[dropoutMarker]; len(halves) == 2 {
		d.masks.Repeat, d.masks.IsUsed = false, true
		d.masks.Previous = uint64(halves[0])<<halfHashBits | uint64(halves[1])
	}
}

// shareMasks gives the model's layers access to masks. nil ends that access.
func (d *DDP[B]) shareMasks(masks *modelstate.Masks) {
	for _, p := range d.params {
		modelstate.Of(p).Masks = masks
	}
}
