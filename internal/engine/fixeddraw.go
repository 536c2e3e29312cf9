package engine

import (
	"fmt"
	"math"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file limits a shuffled run to one epoch if all its epochs would omit the same rows. That happens if an operation
// such as Pack follows Weighted or Mix, because it then uses one draw of their rows for all epochs.

// singleEpochLimit lets a run read only the epoch in which it started. A nil limit allows all epochs.
type singleEpochLimit struct {
	problem string // the cause of the limit, with advice

	mu    sync.Mutex
	epoch int // the earliest epoch that the run has started, or math.MaxInt
}

// limitEpochsOfFixedDraw warns and sets d.epochLimit if the run shuffles a fixed draw that omits rows.
func (d *openedDataset) limitEpochsOfFixedDraw() error {
	isChosenByProgram := d.cfg.Sampler != nil || d.cfg.Select != nil
	if isChosenByProgram || d.cfg.orderName() == "sequential" {
		return nil
	}
	row, err := d.set.OmittedRow()
	if row == "" {
		return err
	}
	where := "on the final dataset"
	if d.set.IsRedrawn() { // selecting from the final dataset would fix another draw
		where = "right after the inner weighted or mix"
	}
	problem := fmt.Sprintf("every epoch would omit the same rows, such as %s, because calling pack, bucket, split or weighted "+
		"after weighted or mix draws the rows only once; to draw new rows in each epoch, call weighted or mix last; "+
		"to keep this draw, call select(slice(None)) %s (in Go, Select with all indices); for an evaluation, turn shuffling off", row, where)
	d.cfg.Warn("starting a second epoch will fail: " + problem)
	d.epochLimit = &singleEpochLimit{problem: problem, epoch: math.MaxInt}
	return nil
}

// enter records that the run reads the given epoch, and returns an error if it has started an earlier one.
func (l *singleEpochLimit) enter(epoch int) error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.epoch = min(l.epoch, epoch); epoch > l.epoch {
		return fault.Optionf("pipeline: cannot start another epoch: %s", l.problem)
	}
	return nil
}

// resume records the last epoch that the run has read from before it saved c.
func (l *singleEpochLimit) resume(c sampler.Cursor) {
	if l == nil || c.Epoch == 0 && c.Step == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.epoch = c.Epoch
	if c.Step == 0 {
		l.epoch--
	}
}

// fixedDrawQueries is embedded in the initial plan. The shardfeed command calls its methods through an interface, for Python.
type fixedDrawQueries struct{ data *openedDataset }

// TakeEpochLimit returns the reason why the run may read only one epoch, or "". The caller must then enforce that limit,
// because the pipeline no longer does. It must be called before any batch is read.
func (q fixedDrawQueries) TakeEpochLimit() (problem string) {
	if q.data.epochLimit != nil {
		problem, q.data.epochLimit = q.data.epochLimit.problem, nil
	}
	return problem
}

// OmittedRow names a row that no epoch contains because of a fixed draw, or returns "".
func (q fixedDrawQueries) OmittedRow() (string, error) { return q.data.set.OmittedRow() }
