package modelstate

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// Masks keeps Dropout from repeating its masks in the training steps of one DDP.
//
// Dropout derives a row's mask from the epoch and the sample number, so that it does not depend on the world size. If
// a batch does not come from a sampler, those may be the same in every step. Such a batch gets masks that also
// depend on the update. If it has no sample numbers at all, the rank and the row replace them.
//
// Begin and Source accept a nil *Masks, which changes no mask.
type Masks struct {
	Rank int
	// Repeat keeps the repeated masks, for a run that a release before v0.13.0 has started.
	Repeat bool
	// IsUsed indicates that the model has a Dropout, so that checkpoints must contain Previous.
	IsUsed bool
	// Previous is a hash of the epoch and the first sample numbers of the latest batch. It has HashBits bits.
	Previous uint64

	update, passes int    // the current update, and the number of its forward passes so far
	salt           uint64 // is added to the seed in the current pass; 0 if the sample numbers identify the rows
	isUnnumbered   bool   // whether the batch of the current pass has no sample numbers
}

// HashBits is the size of Masks.Previous. Two float32 values can hold that many bits exactly.
const HashBits = 48

// StartUpdate must be called before the first step of each update.
func (m *Masks) StartUpdate(update int) { m.update, m.passes = update, 0 }

// Begin must be called before each forward pass in training.
func (m *Masks) Begin(b *batch.Batch) {
	if m == nil || m.Repeat || len(b.Samples) == 0 {
		return
	}
	// Two samples tell batches apart, and don't depend on the size of the batch.
	first, second := b.Samples[0], b.Index
	if len(b.Samples) > 1 {
		second = b.Samples[1]
	} else if first == 0 { // other single rows may repeat by chance, as in sampling with replacement
		second = 0
	}
	current := hash(b.Epoch, first, second) >> (64 - HashBits)
	allZero := len(b.Samples) > 1 && !slices.ContainsFunc(b.Samples, func(sample int) bool { return sample != 0 })
	m.isUnnumbered = b.Traits.Unnumbered || allZero
	switch {
	case m.isUnnumbered:
		m.salt = hash(m.update, m.passes, m.Rank)
	case current == m.Previous:
		m.salt = hash(m.update, m.passes, 0)
	default:
		m.salt = 0
	}
	m.Previous = current
	m.passes++
}

// Source returns the seed and the sample numbers from which Dropout derives its masks in the current pass. The
// arguments are those of the pass. nil samples mean that the rows are numbered from 0.
func (m *Masks) Source(seed uint64, samples []int) (uint64, []int) {
	if m == nil || m.Repeat {
		return seed, samples
	}
	m.IsUsed = true
	if m.isUnnumbered {
		samples = nil
	}
	return seed + m.salt, samples
}

// hash mixes three numbers. Resumed runs depend on its results, so they must not change.
func hash(a, b, c int) (h uint64) {
	for _, v := range [...]int{a, b, c} {
		h = (h + uint64(v) + 1) * 0x9e3779b97f4a7c15
		h ^= h >> 32
	}
	return h
}
