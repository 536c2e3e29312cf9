package sampler

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// misalignedError returns the error for a saved position c that does not fall on a batch boundary under the new global
// batch size, d.Global. The message suggests other checkpoints and batch sizes that would work.
func (d Distributed) misalignedError(c Cursor, epochLength int) error {
	position := c.Step * c.Global
	return fault.BatchMismatchf("sampler: the saved state is at position %d of epoch %d (step %d with global batch size %d), "+
		"but that position is not a multiple of the new global batch size %d; resume from a checkpoint at %s%s",
		position, c.Epoch, c.Step, c.Global, d.Global,
		d.suggestCheckpoints(c, epochLength), d.suggestBatchSizes(position))
}

// suggestCheckpoints returns advice for an error message: the nearest steps before and after c at which a checkpoint
// would be compatible with the new global batch size.
func (d Distributed) suggestCheckpoints(c Cursor, epochLength int) string {
	describe := func(step int) string { return fmt.Sprintf("step %d (position %d)", step, step*c.Global) }
	// The old and new steps start at the same position once per period, which is measured in old steps.
	// For example, from batch size 6 to 4, the period is 2: both have steps at positions 0, 12, 24, ...
	period := d.Global / ordering.GCD(c.Global, d.Global)
	stepBefore := c.Step / period * period
	if stepsLeft := intmath.CeilDiv(epochLength, c.Global) - stepBefore; stepsLeft <= period {
		return describe(stepBefore) + " or the end of the epoch"
	}
	return describe(stepBefore) + " or " + describe(stepBefore+period)
}

// suggestBatchSizes returns advice for an error message: the nearest global batch sizes that divide the saved position
// evenly, and so would allow resuming. It returns "" if it finds none.
func (d Distributed) suggestBatchSizes(position int) string {
	below, above := d.closestDivisors(position)
	switch {
	case below > 0 && above > 0:
		return fmt.Sprintf(", or resume from this checkpoint with global batch size %d or %d", below, above)
	case below > 0 || above > 0:
		return fmt.Sprintf(", or resume from this checkpoint with global batch size %d", max(below, above))
	}
	return ""
}

// closestDivisors returns the divisors of position that are nearest to d.Global on either side, or 0 where there is
// none. It ignores divisors smaller than the world size, and may miss others if position exceeds 2^40.
func (d Distributed) closestDivisors(position int) (below, above int) {
	for i := 1; i <= position/i && i <= 1<<20; i++ {
		if position%i > 0 {
			continue
		}
		for _, divisor := range [...]int{i, position / i} {
			switch {
			case divisor < d.world(): // too small to give every rank a sample
			case divisor < d.Global:
				below = max(below, divisor)
			case above == 0 || divisor < above:
				above = divisor
			}
		}
	}
	return below, above
}
