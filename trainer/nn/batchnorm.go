package nn

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// BatchNorm normalizes each channel: y = (x-mean)/√(var+1e-5)·weight + bias. In
// training, mean and variance are those of the batch, and the running mean and
// variance move towards them by a tenth of the difference. In evaluation it
// uses the running ones. It is the same as PyTorch's nn.BatchNorm2d, or
// nn.BatchNorm1d if a channel is a single value. With a Group it is
// nn.SyncBatchNorm.
//
// Its trained parameters are Name.weight and Name.bias. Its buffers are
// Name.running_mean, Name.running_var and Name.num_batches_tracked, a counter
// that stops at 2^24. All but the counter have the shape [Channels].
type BatchNorm struct {
	Name     string
	Channels int
	// Group, if set, computes the mean and variance over the rows of all its ranks. Every
	// rank must then take part in every training step, even if it has no rows. If Group is
	// nil, only this rank's rows are used.
	Group trainer.AllGatherer
	// Frozen uses the running mean and variance in training, and doesn't change
	// them.
	Frozen bool

	layerParams
	recomputer
	gradient       gradientCall
	x, y, dx       Matrix
	count          float64   // number of values per channel in the batch, summed over the ranks of Group
	mean, m2       []float64 // per-channel mean, and sum of squared deviations from the mean
	invstd         []float64 // 1/√(var+eps)
	sumDy          []float64 // per-channel sum of dy
	sumDyXmu       []float64 // per-channel sum of dy·(x-mean)
	gradSums       []float64 // backing slice of sumDy and sumDyXmu
	message        []byte
	usedBatchStats bool // whether the last Forward used the statistics of the batch
}

const (
	eps      = 1e-5 // added to the variance
	momentum = 0.1  // weight of the batch in the running mean and variance
)

// Indices into the slice returned by BatchNorm.Params.
const (
	bnWeight = iota
	bnBias
	bnMean
	bnVar
	bnBatches
)

// Params returns the weight, the bias and the buffers. It resets the Role of the
// buffers, so a loop that freezes or unfreezes all parameters doesn't
// affect them, as in PyTorch. To stop the running statistics, set Frozen.
func (l *BatchNorm) Params() []*trainer.Param {
	fields := paramSpec{name: l.Name, out: l.Channels}
	if l.isStale(fields) {
		l.replace(fields, []*trainer.Param{
			bnWeight:  newParam(l.Name+".weight", l.Channels),
			bnBias:    newParam(l.Name+".bias", l.Channels),
			bnMean:    newParam(l.Name+".running_mean", l.Channels),
			bnVar:     newParam(l.Name+".running_var", l.Channels),
			bnBatches: newParam(l.Name + ".num_batches_tracked"),
		})
	}
	for _, p := range l.params[bnMean:] {
		if p.Role != trainer.Buffer { // avoid needless writes, because other goroutines may be reading Role
			p.Role = trainer.Buffer
		}
	}
	return l.params
}

// Init sets the weight and the running variance to 1, and all others to 0.
func (l *BatchNorm) Init(*rand.Rand) {
	for i, p := range l.Params() {
		for j := range p.Value.Host {
			p.Value.Host[j] = 0
			if i == bnWeight || i == bnVar {
				p.Value.Host[j] = 1
			}
		}
	}
}

func (l *BatchNorm) name() string { return cmp.Or(l.Name, "BatchNorm") }

func (l *BatchNorm) outputShape(in shape) (shape, error) {
	if l.Channels < 1 {
		return shape{}, fmt.Errorf("layer %s has invalid Channels %d: must be at least 1", l.name(), l.Channels)
	}
	if in.isKnown() && (in.size == 0 || in.size%l.Channels != 0) {
		return shape{}, fmt.Errorf("layer %s expects %d channels of equal size, but got %d values per row; "+
			"the row length must be a positive multiple of Channels",
			l.name(), l.Channels, in.size)
	}
	if !in.hasChannels(l.Channels) {
		return shape{}, fmt.Errorf("layer %s expects %d channels, but got shape %v%s",
			l.name(), l.Channels, in, in.mismatchHint(l.Channels))
	}
	if in.isFeatures && in.size != l.Channels {
		in.groupedBy = cmp.Or(in.groupedBy, l)
	}
	return in, nil
}

// Forward normalizes x. In training, it returns an error if a channel has only
// one value.
func (l *BatchNorm) Forward(p *Pass, x Matrix) (Matrix, error) {
	out, err := p.enterLayer(l, x)
	if err != nil {
		return Matrix{}, err
	}
	if len(l.mean) != l.Channels {
		l.mean, l.m2, l.invstd = make([]float64, l.Channels), make([]float64, l.Channels), make([]float64, l.Channels)
		l.gradSums = make([]float64, 2*l.Channels)
		l.sumDy, l.sumDyXmu = l.gradSums[:l.Channels], l.gradSums[l.Channels:]
	}
	l.x = x
	l.recordForward(p)
	l.gradient.reset(p)
	y := p.allocElementwiseOutput(&l.y, x, out)
	l.usedBatchStats = p.Train && !l.Frozen
	if l.usedBatchStats {
		l.computeMoments()
		if err := l.syncMoments(p); err != nil {
			return Matrix{}, err
		}
		if l.count == 1 {
			return Matrix{}, fmt.Errorf("layer %s: expected more than 1 value per channel when training, "+
				"but the batch has only one sample; increase the batch size, "+
				"or drop incomplete batches (enable DropLast and set Tail to sampler.Drop)", l.Name)
		}
		if l.count > 0 {
			l.updateRunningStats()
		}
	} else {
		for c := range l.Channels {
			l.mean[c] = float64(l.params[bnMean].Value.Host[c])
			l.invstd[c] = 1 / math.Sqrt(float64(l.params[bnVar].Value.Host[c])+eps)
		}
	}
	weight, bias := l.params[bnWeight].Value.Host, l.params[bnBias].Value.Host
	l.forEachPlane(func(c, from, to int) {
		mean, scale, shift := float32(l.mean[c]), float32(l.invstd[c]*float64(weight[c])), bias[c]
		simd.Normalize(y.Data[from:to], x.Data[from:to], mean, scale, shift)
	})
	return y, nil
}

// forEachPlane calls f for each channel c of each input row, passing the range [from, to) that the channel occupies
// in l.x.Data.
func (l *BatchNorm) forEachPlane(f func(c, from, to int)) {
	size := l.x.Cols / l.Channels
	for row := range l.x.Rows {
		for c := range l.Channels {
			from := row*l.x.Cols + c*size
			f(c, from, from+size)
		}
	}
}

// computeMoments computes the per-channel statistics (l.count, l.mean and l.m2) of this rank's input. It uses two
// passes, so that the variance stays accurate when the mean is large.
func (l *BatchNorm) computeMoments() {
	l.count = float64(l.x.Rows * (l.x.Cols / l.Channels))
	clear(l.mean)
	clear(l.m2)
	l.forEachPlane(func(c, from, to int) { l.mean[c] += simd.Sum(l.x.Data[from:to]) })
	for c := range l.mean {
		l.mean[c] /= max(l.count, 1)
	}
	l.forEachPlane(func(c, from, to int) {
		plane := l.x.Data[from:to]
		l.m2[c] += simd.CenteredDot(plane, plane, l.mean[c], l.mean[c])
	})
}

// syncMoments replaces this rank's batch statistics with the combined statistics of all ranks. It does nothing if
// l.Group is nil.
func (l *BatchNorm) syncMoments(p *Pass) error {
	if l.Group == nil {
		return nil
	}
	l.message = appendFloats(appendFloats(appendFloats(l.message[:0], l.count), l.mean...), l.m2...)
	all, err := l.Group.AllGather(p.Context, l.message)
	if err != nil {
		return fmt.Errorf("layer %s: %w", l.Name, err)
	}
	if l.count, err = Moments(all, len(l.message), l.mean, l.m2); err != nil {
		return fmt.Errorf("layer %s: %w", l.Name, err)
	}
	return nil
}

// Moments combines the statistics of all ranks, and returns the number of
// values. It sets mean and m2, which have one value per channel: the mean, and
// the sum of squared differences from it. Each rank has sent its count, means
// and sums as little-endian float64, size bytes in total. The formula is by
// Chan, Golub and LeVeque.
func Moments(all [][]byte, size int, mean, m2 []float64) (count float64, err error) {
	clear(mean)
	clear(m2)
	for rank, theirs := range all {
		if len(theirs) != size {
			return 0, fmt.Errorf("rank %d sent %d bytes of batch statistics, expected %d; "+
				"check that all ranks run the same model", rank, len(theirs), size)
		}
		float := func(i int) float64 { return math.Float64frombits(binary.LittleEndian.Uint64(theirs[8*i:])) }
		n := float(0)
		if n == 0 {
			continue
		}
		total := count + n
		for c := range mean {
			delta := float(1+c) - mean[c]
			mean[c] += delta * n / total
			m2[c] += float(1+len(mean)+c) + delta*delta*count*n/total
		}
		count = total
	}
	return count, nil
}

// updateRunningStats computes the batch's inverse standard deviation, and updates the running mean and variance. The
// running variance uses the unbiased variance of the batch.
func (l *BatchNorm) updateRunningStats() {
	mean, variance := l.params[bnMean].Value.Host, l.params[bnVar].Value.Host
	for c := range l.Channels {
		l.invstd[c] = 1 / math.Sqrt(l.m2[c]/l.count+eps)
		mean[c] = float32((1-momentum)*float64(mean[c]) + momentum*l.mean[c])
		variance[c] = float32((1-momentum)*float64(variance[c]) + momentum*l.m2[c]/(l.count-1))
	}
	l.params[bnBatches].Value.Host[0]++
}

// Gradient adds the sum of dy·(x-mean)·invstd to the gradient of the weight,
// and the sum of dy to the gradient of the bias. Even with a Group, it uses
// only this rank's rows: DDP adds up the ranks.
func (l *BatchNorm) Gradient(dy Matrix) {
	if l.restoreActivations() != nil {
		return
	}
	l.gradient.record(dy)
	clear(l.gradSums)
	l.forEachPlane(func(c, from, to int) {
		l.sumDy[c] += simd.Sum(dy.Data[from:to])
		l.sumDyXmu[c] += simd.CenteredDot(dy.Data[from:to], l.x.Data[from:to], 0, l.mean[c])
	})
	weight, bias := l.params[bnWeight], l.params[bnBias]
	for c := range l.Channels {
		if weight.Role == trainer.Trained {
			weight.Grad.Host[c] += float32(l.sumDyXmu[c] * l.invstd[c])
		}
		if bias.Role == trainer.Trained {
			bias.Grad.Host[c] += float32(l.sumDy[c])
		}
	}
}

// Backward returns (dy - mean(dy) -
// (x-mean)·invstd²·mean(dy·(x-mean)))·invstd·weight. The means of dy are over
// the whole batch, or 0 if Forward used the running statistics.
func (l *BatchNorm) Backward(p *Pass, dy Matrix) (Matrix, error) {
	if err := l.restoreActivations(); err != nil {
		return Matrix{}, err
	}
	if l.usedBatchStats { // the result depends on the sums from Gradient
		if err := l.gradient.check(l.name(), dy); err != nil {
			return Matrix{}, err
		}
	}
	l.dx = l.dx.Resize(dy.Rows, dy.Cols)
	total := l.gradSums
	if l.usedBatchStats && l.Group != nil {
		var err error
		if total, err = trainer.Totals(p.Context, l.Group, l.gradSums...); err != nil {
			return Matrix{}, fmt.Errorf("layer %s: %w", l.Name, err)
		}
	}
	weight := l.params[bnWeight].Value.Host
	l.forEachPlane(func(c, from, to int) {
		scale := l.invstd[c] * float64(weight[c])
		var shift, slope float64
		if l.usedBatchStats {
			shift = total[c] / l.count
			slope = total[l.Channels+c] / l.count * l.invstd[c] * l.invstd[c]
		}
		simd.NormalizeGradient(l.dx.Data[from:to], dy.Data[from:to], l.x.Data[from:to],
			float32(l.mean[c]), float32(scale), float32(shift), float32(slope))
	})
	return l.dx, nil
}

func appendFloats(b []byte, v ...float64) []byte {
	for _, f := range v {
		b = binary.LittleEndian.AppendUint64(b, math.Float64bits(f))
	}
	return b
}
