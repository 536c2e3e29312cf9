package sampler

import (
	"errors"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
)

// Cursor is a position in training, to be saved in a checkpoint. It records that the first Step steps
// of Epoch are complete. It does not depend on the number of ranks, so a run can resume from it with a
// different world size.
//
// In JSON the seed is a number of up to 64 bits. Go reads it exactly;
// JavaScript and other programs that use float64 do not.
type Cursor struct {
	Order  string `json:"order"` // Order.String(), followed by " over " and Distributed.Data if that is set
	Seed   uint64 `json:"seed"`
	Tail   Tail   `json:"tail"`
	Global int    `json:"global"` // size of the global batch
	Epoch  int    `json:"epoch"`
	Step   int    `json:"step"`
	// Bookmarks is used only by pipeline.Stream. It records one rank's read positions in the stream's
	// files, and the rows that the rank has consumed. It is the only field that differs between ranks;
	// see pipeline.JoinCursors.
	Bookmarks string `json:"bookmarks,omitempty"`
}

// Cursor returns the position after the given number of steps of the epoch. It
// panics if Global is 0.
func (d Distributed) Cursor(epoch, step int) Cursor {
	d.mustHaveGlobalBatch()
	return Cursor{Order: d.orderName(), Seed: d.Seed, Tail: d.Tail, Global: d.Global, Epoch: epoch, Step: step}
}

// orderName returns the string that identifies the sampling order and dataset in a checkpoint (Cursor.Order).
func (d Distributed) orderName() string {
	if d.Data == "" {
		return d.Order.String()
	}
	return d.Order.String() + " over " + d.Data
}

// CursorAfter returns the position after a step of the plan from [Distributed.Batches]. Save it once the
// step is trained. A cursor counts steps of Global samples, so it is only correct if the plan's batch
// size (Size) is unmodified. CursorAfter panics if Global is 0.
func (d Distributed) CursorAfter(step batch.Step) Cursor { return d.Cursor(step.Epoch, step.Index+1) }

// Resume returns the position from which d continues a run that was saved at c,
// so that every sample of the epoch is read once. If c is at the end of an
// epoch, that is the start of the next one. The zero Cursor is the start of a run.
//
// The number of ranks and Global may have changed since c. If Global has
// changed, the saved position in the order must be a multiple of the new
// Global. Otherwise the error suggests the nearest steps and global batch sizes that
// would work. If the order depends on Global, as Streaming does, Global can only change between epochs.
//
// Resume also fails if Order, Seed or Tail has changed, or if c is past the end of its epoch.
func (d Distributed) Resume(c Cursor) (Cursor, error) {
	if err := d.Validate(); err != nil {
		return Cursor{}, err
	}
	if d.Global == 0 {
		return Cursor{}, errors.New("sampler: Distributed.Global is 0; set it to the global batch size")
	}
	if c == (Cursor{}) {
		return d.Cursor(0, 0), nil
	}
	c.Order = fingerprint.Trim(c.Order) // a pipeline's cursor also identifies its files, which a sampler cannot see
	if err := d.checkCursor(c); err != nil {
		return Cursor{}, err
	}

	// totalPositions is the order's length after Tail has padded it or dropped its last samples. Ignore the padding.
	epochLength := min(d.totalPositions(), d.Order.Len())
	if epochFinished := c.Step >= intmath.CeilDiv(epochLength, c.Global); epochFinished {
		return d.Cursor(c.Epoch+1, 0), nil
	}
	// checkCursor accepts one change to the order: an order such as Streaming may have been rebuilt
	// for a new global batch size. That rearranges its samples, so the epoch must not have started.
	if orderRebuilt := c.Order != d.orderName(); orderRebuilt && c.Step > 0 {
		return Cursor{}, fault.BatchMismatchf("sampler: the saved state is at step %d of epoch %d, "+
			"and the global batch size cannot change from %d to %d mid-epoch with this sampling order; "+
			"keep the original size until the epoch ends", c.Step, c.Epoch, c.Global, d.Global)
	}
	position := c.Step * c.Global
	if position%d.Global != 0 {
		return Cursor{}, d.misalignedError(c, epochLength)
	}
	return d.Cursor(c.Epoch, position/d.Global), nil
}
