package sampler

import (
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// Distributed divides the samples of an order among the ranks (training processes), as PyTorch's
// DistributedSampler does: rank r of W reads positions r, r+W, r+2W, … of the order. With
// [Streaming], each rank reads a contiguous range of each step instead.
//
// If a field is invalid, the methods panic with the error from Validate, except that Resume returns
// that error.
type Distributed struct {
	Order Order
	// Rank is the rank of this process, from 0 to World-1.
	Rank int
	// World is the number of ranks; 0 means 1.
	World int
	// Seed selects the order. It must be the same on all ranks.
	Seed uint64
	// Tail says how an epoch ends if its samples don't divide evenly among the
	// ranks. The default is Pad.
	Tail Tail
	// Global is the size of the global batch: the number of samples that all
	// ranks together read in a step. Step s then reads positions s·Global to
	// (s+1)·Global-1, with any number of ranks, and each rank gets an equal
	// share, or one sample more.
	//
	// Batches, Steps, Cursor and Resume require it. If Global is 0, positions are assigned
	// round-robin over the whole epoch, as in PyTorch.
	Global int
	// Data optionally identifies the dataset, for example by describing a row filter. It is
	// saved in cursors, so that Resume rejects a cursor for different data.
	Data string
}

// Validate returns an error that lists every invalid field, or nil.
func (d Distributed) Validate() error {
	var problems []string
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	if d.World < 0 {
		add("invalid World %d: the number of ranks must not be negative", d.World)
	} else if d.Rank < 0 || d.Rank >= d.world() {
		add("invalid Rank %d for world size %d: must be between 0 and %d", d.Rank, d.world(), d.world()-1)
	}
	if !d.Tail.valid() {
		add("invalid Tail %d: must be Pad, Drop or Uneven", d.Tail)
	}
	if d.Global < 0 {
		add("invalid Global %d: the global batch size must not be negative", d.Global)
	} else if d.Global > 0 && d.Global < d.World {
		add("global batch size %d is smaller than world size %d, so some ranks would get no samples; "+
			"increase the batch size or use fewer ranks", d.Global, d.World)
	}
	switch {
	case d.Order == nil:
		add("Order is nil; set it to a sampling order such as Shuffled(n)")
	case d.Order.Len() < 0:
		add("sampling order %v has negative length %d", d.Order, d.Order.Len())
	case d.Contiguous() && ordering.NumSlots(d.Order) != d.Global: // a streaming order has one slot per row of its global batch
		add("global batch size %d does not match the size that the streaming order was created with (%d)", d.Global, ordering.NumSlots(d.Order))
	case problems == nil && d.totalPositions() < 0: // adding the padding overflows an int
		add("sampling order %v is too long to be padded; set Tail to Drop or Uneven", d.Order)
	}
	if problems != nil {
		return errors.New("sampler: " + strings.Join(problems, "; "))
	}
	return nil
}

// mustBeValid panics if any field of d is invalid.
func (d Distributed) mustBeValid() {
	if err := d.Validate(); err != nil {
		panic(err)
	}
}

// mustHaveGlobalBatch panics if the global batch size is unset or any field of d is invalid.
func (d Distributed) mustHaveGlobalBatch() {
	d.mustBeValid()
	if d.Global == 0 {
		panic("sampler: Distributed.Global is 0; set it to the global batch size")
	}
}

// Len returns the number of samples that this rank reads in an epoch, including
// padding. With the order Bucketed it counts batches instead, and with Packed it counts packed rows.
func (d Distributed) Len() int {
	d.mustBeValid()
	own := d.rankPositions()
	return own.len()
}

// Padded returns how many of the rank's last samples in an epoch are padding: 0
// or 1. Like Len, it counts batches or rows for Bucketed and Packed.
func (d Distributed) Padded() int {
	d.mustBeValid()
	return d.rankPositions().paddingCount
}

// Epoch yields the samples that this rank reads in the epoch, including
// padding. It omits the first skip samples, and panics if skip is negative.
func (d Distributed) Epoch(epoch, skip int) iter.Seq[int] {
	d.mustBeValid()
	if skip < 0 {
		panic(fmt.Sprintf("sampler: invalid skip %d: must not be negative", skip))
	}
	if d.isGrouped() {
		return d.flattenGroups(epoch, skip)
	}
	return d.indices(epoch, skip)
}

// Contiguous reports whether each rank reads a contiguous range of a step's positions, as with [Streaming].
func (d Distributed) Contiguous() bool { return ordering.NumSlots(d.Order) > 0 }

// isGrouped reports whether the order yields groups of samples instead of single samples, as Bucketed and Packed do.
func (d Distributed) isGrouped() bool {
	_, ok := d.Order.(*groupedOrder)
	return ok
}

// flattenGroups yields this rank's individual samples for a Bucketed or Packed order, omitting the first skip samples.
// Batch sizes vary with these orders, so skipping requires iterating from the start of the epoch.
func (d Distributed) flattenGroups(epoch, skip int) iter.Seq[int] {
	return func(yield func(int) bool) {
		toSkip := skip
		for step := range d.stepsFrom(epoch, 0) {
			skippedInStep := min(toSkip, len(step.Samples))
			for _, sample := range step.Samples[skippedInStep:] {
				if !yield(sample) {
					return
				}
			}
			toSkip -= skippedInStep
		}
	}
}

// indices yields the sample indices that this rank reads in the epoch, starting at offset skip. For Bucketed and Packed
// orders, it yields the indices of batches or packed rows instead.
func (d Distributed) indices(epoch, skip int) iter.Seq[int] {
	return func(yield func(int) bool) {
		own := d.rankPositions()
		remaining := own.len() - skip
		if remaining <= 0 {
			return
		}
		toSamples := newBulkLookup(d.Order, d.Seed, epoch)
		// Converting 32 positions at a time is faster than converting them one by one.
		chunk := make([]int, min(remaining, 32))
		for remaining > 0 {
			chunk = chunk[:min(remaining, len(chunk))]
			own.fill(chunk, own.len()-remaining) // the rank's next positions
			toSamples(chunk)                     // replaces each position with its sample
			remaining -= len(chunk)
			for _, sample := range chunk {
				if !yield(sample) {
					return
				}
			}
		}
	}
}

// Batches returns the plan of this rank's steps: its share of each global
// batch. If you set the plan's DropLast, all ranks omit the last step if it is incomplete
// on any rank. Batches panics if Global is 0.
func (d Distributed) Batches() batch.Plan {
	d.mustHaveGlobalBatch()
	p := batch.Plan{Samples: d.indices, Len: d.Len(), Padded: d.Padded(), Size: PerRank(d.Global, d.World, d.Rank)}
	if d.World > 1 {
		// Tell the plan how many samples DropLast omits, so that all ranks stop at the same step.
		// A single rank needs no Leftover, which would become wrong if the caller changed the plan's Size.
		p.Leftover = p.Len - d.fullSteps()*p.Size
	}
	if o, ok := d.Order.(*groupedOrder); ok {
		p.Group = func(epoch int) func(group int) []int { return o.members(d.Seed, epoch) }
	}
	return p
}

// fullSteps returns the number of steps in which every rank has a full batch.
func (d Distributed) fullSteps() int {
	// A step is full once its last position is filled, so count the full batches of the rank that reads that position.
	last := d
	last.Rank = (d.Global - 1) % d.world()
	return last.Len() / PerRank(d.Global, d.World, last.Rank)
}

// stepsFrom yields this rank's training steps in the epoch, starting at firstStep. Unlike Batches, it accepts an unset
// global batch size, and then uses a batch size of 1 per rank.
func (d Distributed) stepsFrom(epoch, firstStep int) iter.Seq[batch.Step] {
	d.Global = d.stepSize()
	return d.Batches().Epoch(epoch, firstStep)
}

// Steps returns the number of steps in an epoch. It panics if Global is 0.
func (d Distributed) Steps() int {
	d.mustHaveGlobalBatch()
	return intmath.CeilDiv(d.totalPositions(), d.Global)
}

// PerRank returns the number of samples of a global batch that a rank gets. If
// global doesn't divide evenly, the first ranks get one more than the others. A
// world of 0 means 1.
func PerRank(global, world, rank int) int {
	batchSize, rest := global/max(1, world), global%max(1, world)
	if rank < rest {
		batchSize++
	}
	return batchSize
}

func (d Distributed) world() int { return max(1, d.World) }

// stepSize returns the effective global batch size: d.Global, or the number of ranks if that is unset.
func (d Distributed) stepSize() int {
	if d.Global > 0 {
		return d.Global
	}
	return d.world()
}

// totalPositions returns the number of positions that all ranks read in an epoch, including padding.
// The result is negative if it overflows.
//
// Positions are assigned in rounds of one per rank. If the last round is incomplete, Drop removes it,
// and Pad completes it without exceeding the global batch size.
// For example, 10 samples on 4 ranks with Global 8 give 12 with Pad, 8 with Drop, and 10 with Uneven.
func (d Distributed) totalPositions() int {
	n := d.Order.Len()
	inLastStep := n % d.stepSize()
	extra := inLastStep % d.world() // positions in the incomplete round
	switch {
	case extra == 0 || d.Tail == Uneven:
		return n
	case d.Tail == Drop:
		return n - extra
	}
	// The step may be full before the round is: 5 samples on 4 ranks with Global 6 are padded to 6, not 8.
	toFillRound := d.world() - extra
	toFillStep := d.stepSize() - inLastStep
	return n + min(toFillRound, toFillStep)
}
