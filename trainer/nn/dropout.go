package nn

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"

	"github.com/viterin/vek/vek32"
)

// Dropout sets a random fraction P of the values to 0 in training, and
// multiplies the others by 1/(1-P). In evaluation it returns its input.
//
// The choice depends only on the seed, the layer's index, the epoch and the
// sample. So it doesn't depend on the number of ranks, and is the same after a
// resume. A batch that does not come from a sampler may have no sample numbers, or
// repeat those of the previous batch. trainer.DDP then makes the choice depend
// on the update too. It cannot do so for a custom model that
// creates its own Pass, so Dropout logs one warning if its masks repeat there.
type Dropout struct {
	P float64 // probability of zeroing a value, from 0 to 1

	noParams
	mask         Matrix // multiplier for each input value: 0 or 1/(1-P)
	y, dx        Matrix
	layer        int    // value of Pass.Layer in the last training pass
	siblingIndex uint64 // distinguishes Dropouts within one custom layer, which all get the same Pass.Layer

	repeats maskRepeatDetector
}

func (l *Dropout) name() string { return "Dropout" }

func (l *Dropout) outputShape(in shape) (shape, error) {
	if !(l.P >= 0 && l.P <= 1) {
		return shape{}, fmt.Errorf("layer Dropout: invalid probability P=%v: must be between 0 and 1", l.P)
	}
	return in, nil
}

// Forward returns x with some values set to 0.
func (l *Dropout) Forward(p *Pass, x Matrix) (Matrix, error) {
	out, err := p.enterLayer(l, x)
	if err != nil {
		return Matrix{}, err
	}
	if !p.Train {
		return x, nil
	}
	l.layer = p.Layer
	l.siblingIndex = l.countEarlierSiblings(p)
	l.mask = l.mask.Resize(x.Rows, x.Cols)
	y := p.allocOutput(&l.y, x.Rows, out)
	for row := range x.Rows {
		l.Mask(p, row, l.mask.Row(row))
	}
	vek32.Mul_Into(y.Data, x.Data, l.mask.Data)
	return y, nil
}

func (l *Dropout) countEarlierSiblings(p *Pass) (n uint64) {
	if !p.isTraced() {
		return 0
	}
	for _, earlier := range p.trace.layers {
		d, ok := earlier.(*Dropout)
		if ok && d != l && d.layer == p.Layer {
			n++
		}
	}
	return n
}

// Mask sets mask to the factors of a row's values in training.
func (l *Dropout) Mask(p *Pass, row int, mask []float32) {
	var bits rand.PCG
	bits.Seed(l.MaskSeed(p, row))
	limit, scale := l.Threshold()
	for i := range mask {
		mask[i] = 0
		if bits.Uint64()>>32 >= limit {
			mask[i] = scale
		}
	}
}

// Threshold describes a mask for implementations on other devices. A value is multiplied by scale if the high 32 bits
// of its random number are at least limit, and by 0 otherwise.
func (l *Dropout) Threshold() (limit uint64, scale float32) {
	return uint64(l.P * (1 << 32)), float32(1 / (1 - l.P))
}

// MaskSeed returns the seed of the [rand.PCG] that generates one random number for each value of a row.
func (l *Dropout) MaskSeed(p *Pass, row int) (high, low uint64) {
	seed, samples := p.masks.Source(p.Seed, p.Samples)
	sample := row
	if samples != nil {
		sample = samples[row]
	}
	var key [8 + 4*8]byte
	copy(key[:8], "dropout1")
	for i, v := range [...]uint64{seed, uint64(p.Layer) + l.siblingIndex<<32, uint64(p.Epoch), uint64(sample)} {
		binary.BigEndian.PutUint64(key[8+8*i:], v)
	}
	sum := sha256.Sum256(key[:])
	if isRandom := l.P > 0 && l.P < 1; isRandom {
		l.repeats.observe(row, binary.BigEndian.Uint64(sum[:]))
	}
	return binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])
}

// Backward returns dy times the factors of the last Forward.
func (l *Dropout) Backward(_ *Pass, dy Matrix) (Matrix, error) {
	l.dx = l.dx.Resize(dy.Rows, dy.Cols)
	vek32.Mul_Into(l.dx.Data, dy.Data, l.mask.Data)
	return l.dx, nil
}

// maskRepeatDetector warns if a Dropout generates the same masks for consecutive batches.
type maskRepeatDetector struct {
	seeds  [maskRepeatThreshold]uint64 // the mask seeds of the first rows of the previous batch
	streak int                         // number of consecutive rows whose seed was repeated
	warned bool
}

// maskRepeatThreshold is the number of consecutive repeated dropout masks that triggers a warning. Sampling with
// replacement is unlikely to produce that many by chance.
const maskRepeatThreshold = 6

func (r *maskRepeatDetector) observe(row int, seed uint64) {
	if r.warned || row >= len(r.seeds) {
		return
	}
	if r.seeds[row] != seed {
		r.seeds[row], r.streak = seed, 0
		return
	}
	r.streak++
	if r.streak == maskRepeatThreshold {
		r.warned = true
		slog.Warn("nn: Dropout is repeating its masks, because consecutive batches have the same epoch and sample numbers; " +
			"number the rows in Step.Samples with a counter that continues across batches; for batches from " +
			"batch.FromStructs without gradient accumulation, setting b.Epoch = ddp.Steps() also works")
	}
}
