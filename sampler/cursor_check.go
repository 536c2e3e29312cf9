package sampler

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// This file checks that a saved Cursor belongs to the current run. The cursor identifies its sampling order
// by name, which includes the order's kind and parameters. Two examples:
//
//	keyed/1(400)
//	streaming/1(400 in 4 shards 5e1d0c3b7a9f2468, 8 lanes, global batch 8)

var (
	// kindAndRows matches the start of such a name, and captures the kind and the row count: "keyed" and "400".
	kindAndRows = lazy.Regexp(`^(sequential|keyed|torch|lanes|streaming|streaming-evenly)/\d+\((\d+)`)
	// batchSizePart matches the part of a name that depends on the global batch size: ", 8 lanes, global batch 8".
	batchSizePart = lazy.Regexp(`(, \d+ lanes)?, global batch \d+`)
)

// checkCursor returns an error if c is invalid, was saved with different settings, or is past the end of its epoch.
func (d Distributed) checkCursor(c Cursor) error {
	if c.Epoch < 0 || c.Step < 0 || c.Global < 1 {
		return fmt.Errorf("sampler: the saved state is invalid (epoch %d, step %d, global batch size %d): "+
			"epoch and step must not be negative, and the batch size must be at least 1",
			c.Epoch, c.Step, c.Global)
	}
	if changes := d.changesSince(c); changes != nil {
		return errors.New("sampler: the saved state does not match the current run: " + strings.Join(changes, "; "))
	}
	n := d.Order.Len()
	// The names can still differ if the order was rebuilt for a new global batch size, which changesSince allows.
	if orderRebuilt := c.Order != d.orderName(); orderRebuilt {
		return nil // Resume checks the step in that case
	}
	if c.isPastEnd(n) {
		return fmt.Errorf("sampler: the saved state is at step %d of epoch %d, "+
			"but an epoch has only %d steps with global batch size %d; count steps from 0 in each epoch, "+
			"one per global batch, or resume from Cursor(%d, 0) to start the next epoch",
			c.Step, c.Epoch, intmath.CeilDiv(n, c.Global), c.Global, c.Epoch+1)
	}
	return nil
}

// changesSince returns a message for each setting that has changed since c was saved and so prevents resuming.
func (d Distributed) changesSince(c Cursor) []string {
	var changes []string
	if savedRows, rows, ok := parseRowCounts(c.Order, d.orderName()); ok && savedRows != rows {
		changes = append(changes, fmt.Sprintf("the dataset size changed from %s to %s rows; "+
			"use the same files and options as the original run, or start a new run", savedRows, rows))
	} else if !d.orderMatches(c) {
		changes = append(changes, fmt.Sprintf("order changed from %v to %v", c.Order, d.orderName()))
	}
	if c.Seed != d.Seed {
		changes = append(changes, fmt.Sprintf("seed changed from %v to %v", c.Seed, d.Seed))
	}
	if c.Tail != d.Tail {
		changes = append(changes, fmt.Sprintf("tail changed from %v to %v", c.Tail, d.Tail))
	}
	return changes
}

// parseRowCounts extracts the dataset size from two sampler names: the one saved in a checkpoint and the current one.
// Names have the form "algorithm/version(rows)", as in "keyed/1(400)". ok is false if the algorithms differ or either
// name has no row count.
func parseRowCounts(savedName, currentName string) (savedRows, currentRows string, ok bool) {
	saved := kindAndRows().FindStringSubmatch(savedName)
	current := kindAndRows().FindStringSubmatch(currentName)
	const kindGroup, rowsGroup = 1, 2
	if saved == nil || current == nil || saved[kindGroup] != current[kindGroup] {
		return "", "", false
	}
	return saved[rowsGroup], current[rowsGroup], true
}

// orderMatches reports whether the checkpoint position c was saved with the sampling order that d uses.
func (d Distributed) orderMatches(c Cursor) bool {
	if midEpoch := c.Step > 0; midEpoch && c.Global == d.Global {
		return c.Order == d.orderName()
	}
	// In the two remaining cases, ignore the part of the names that depends on the global batch size:
	//   - The cursor is between epochs, where that part is allowed to change.
	//   - The batch size has changed mid-epoch. If the order depends on it, Resume returns a more specific error.
	withoutBatchSize := func(name string) string { return batchSizePart().ReplaceAllString(name, "") }
	return withoutBatchSize(c.Order) == withoutBatchSize(d.orderName())
}

// isPastEnd reports whether c.Step lies beyond the end of an epoch of n samples. For compatibility, it tolerates
// checkpoints that counted one extra step at the end of the epoch, or counted micro-batches instead of steps.
func (c Cursor) isPastEnd(n int) bool {
	// The training loop may have counted its final attempt to fetch a batch as one more step.
	if c.Step-1 <= intmath.CeilDiv(n, c.Global) {
		return false
	}
	// It may also have counted micro-batches whose size divides Global, with or without a short last one.
	// For example, 100 samples are 13 steps with Global 8, but 25 micro-batches of 4.
	const maxMicroBatch = 1 << 20 // keeps the loop short if a corrupt cursor has a huge Global
	for microBatch := 1; microBatch <= min(c.Global/2, maxMicroBatch); microBatch++ {
		if c.Global%microBatch == 0 && (c.Step == n/microBatch || c.Step == intmath.CeilDiv(n, microBatch)) {
			return false
		}
	}
	return true
}
