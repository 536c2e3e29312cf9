package loop

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// Start is the starting point of a run: the beginning, or a checkpoint. Most
// programs don't need it, since [Run.Train] looks for the checkpoint itself.
type Start struct {
	Resumed bool           // whether a checkpoint was found
	Updates int            // number of updates before the checkpoint
	At      sampler.Cursor // the next step
	Saved   sampler.Cursor // the next step, counted with the checkpoint's global batch size

	dropLast        bool
	batchesPerEpoch int // set only if the data is a pipeline with Config.Accumulation
	addedBatches    int // the batches that each later epoch has beyond those of At.Epoch, which reads fewer files
	pending         pendingWork
}

// pendingWork identifies work that was due after a checkpoint was saved, and that a resumed run must complete before
// it continues training.
type pendingWork int

const (
	nothingPending    pendingWork = iota
	pendingEvaluation             // the final evaluation of a run that ended mid-epoch
	pendingEpochEnd               // evaluation and OnEpoch for the epoch before Start.At
	pendingUnknown                // the checkpoint does not say whether its epoch was evaluated; means pendingEpochEnd if Run.Test is set
)

// TotalUpdates returns the number of updates at the end of the last epoch,
// including those before s. For a new run, s is the zero Start.
//
// It accounts for a pipeline's Config.DropLast and Config.Accumulation only if s comes from
// [FindStartOf], and ignores any other DropLast. Prefer [Run.Updates], which accounts for all of them.
func (s Start) TotalUpdates(order sampler.Distributed, epochs, accumulate int) int {
	accumulate = max(1, accumulate)
	updates := func(steps int) int { return (steps + accumulate - 1) / accumulate }
	steps := cmp.Or(s.batchesPerEpoch, epochSteps(order, s.dropLast))
	return s.Updates + updates(steps-s.At.Step) + (epochs-s.At.Epoch-1)*updates(steps+s.addedBatches)
}

// FindStart returns the start of a run with this order: the newest checkpoint
// in dir, or the beginning if there is none or dir is "".
func FindStart(dir string, order sampler.Distributed) (Start, error) {
	return findStart(dir, samplerResumer{order: order}, false)
}

// samplerResumer implements Resumer using only a sampler, for datasets that are not pipelines.
type samplerResumer struct {
	order       sampler.Distributed
	files       fingerprint.Files       // known only for a shards.Table
	corrections []correction.Correction // see traits.Traits
}

func (p samplerResumer) Sampler() sampler.Distributed { return p.order }

func (p samplerResumer) Resume(saved sampler.Cursor) (epoch, skip int, err error) {
	if saved == (sampler.Cursor{}) {
		return 0, 0, errors.New("the checkpoint has no dataset position to resume from; " +
			"resume from a checkpoint saved by Run.Train, or load only the weights with trainer.Load")
	}
	savedFiles, _, err := fingerprint.Cut(saved.Order)
	if err != nil {
		return 0, 0, err
	}
	if mismatch := savedFiles.Source(0).Mismatch(p.files.Source(0)); mismatch != "" {
		return 0, 0, fmt.Errorf("the files of Run.Data have changed since the checkpoint was saved (%s); "+
			"restore the original files, or open the new ones as a pipeline with Config.AllowChanges", mismatch)
	}
	if outdated := fingerprint.OutdatedBy(saved.Order, p.corrections); outdated != "" {
		return 0, 0, fmt.Errorf("%s; to continue on the corrected dataset, open it as a pipeline with Config.AllowChanges", outdated)
	}
	at, err := p.order.Resume(saved)
	return at.Epoch, at.Step, err
}

// Resumer is a dataset that restores settings from a cursor. For example, a pipeline.Pipeline restores
// the stream lanes of "streaming:auto" and the stages of a mixture. Resume may change its Sampler.
type Resumer interface {
	Sampler() sampler.Distributed
	Resume(sampler.Cursor) (epoch, skip int, err error)
}

// FindStartOf is [FindStart] for a pipeline, which it resumes from the checkpoint.
func FindStartOf(dir string, data Resumer) (Start, error) {
	return findStart(dir, data, dropsLast(data))
}

// findStart returns the run's starting point: the latest checkpoint, or else the beginning. It also refreshes
// r.Order, because resuming can change a pipeline's sampler.
func (r *Run) findStart() (Start, error) {
	data, ok := r.Data.(Resumer)
	if _, isPipeline := r.Data.(pipeline); !ok || !isPipeline {
		data = samplerResumer{r.Order, r.tableFiles(r.Data), tableTraits(r.Data).Corrections}
	}
	start, err := findStart(r.Checkpoint, data, r.DropLast)
	r.Order = data.Sampler()
	return start, err
}

func findStart(dir string, data Resumer, dropLast bool) (Start, error) {
	beginning := startAt(data, 0, 0, dropLast)
	beginning.Saved = beginning.At
	if dir == "" {
		return beginning, nil
	}
	var saved state
	c, err := checkpoint.Peek(dir, checkpoint.Latest, &saved)
	if errors.Is(err, fs.ErrNotExist) {
		return beginning, nil
	}
	if err != nil {
		return Start{}, err
	}
	epoch, step, err := data.Resume(saved.Cursor)
	if err != nil {
		return Start{}, fmt.Errorf("checkpoint %s: %w", dir, err)
	}
	// A pipeline's Resume handles its own Config.DropLast. This is for Run.DropLast, which no Resumer knows about.
	if step > 0 && step >= epochBatches(data, data.Sampler(), dropLast, epoch) { // only the dropped step is left
		epoch, step = epoch+1, 0
		if p, ok := seekerOf(data); ok && !hasStreams(data) {
			p.Seek(epoch, step) // so that Sampler describes that epoch
		}
	}
	start := startAt(data, epoch, step, dropLast)
	start.Resumed = true
	start.Updates = c.Step
	start.Saved = saved.Cursor
	start.pending = start.pendingWorkAt(c)
	return start, nil
}

// startAt returns a Start positioned after the first batchesDone batches of the given epoch.
func startAt(data Resumer, epoch, batchesDone int, dropLast bool) Start {
	order, shape := data.Sampler(), accumulationShape(data, epoch)
	lengths := newEpochLengths(data, order, dropLast, epoch)
	start := Start{At: cursorAt(data, order, shape, epoch, batchesDone), dropLast: dropLast, addedBatches: lengths.later - lengths.first}
	if shape.Batches > 1 {
		start.batchesPerEpoch = lengths.first
	}
	return start
}

// pendingWorkAt returns the work that was still unfinished at checkpoint c, from which s resumes.
func (s Start) pendingWorkAt(c checkpoint.Checkpoint) pendingWork {
	switch {
	case s.At.Step > 0 && c.Notes[evaluationNote] == notePending:
		return pendingEvaluation
	case s.At.Step > 0 || s.At.Epoch == 0:
		return nothingPending
	case s.Saved.Step > 0 || c.Notes[epochEndNote] == notePending: // the epoch was cut short by new settings, or ended normally
		return pendingEpochEnd
	case !recordsEpochEnd(c):
		return pendingUnknown
	}
	return nothingPending
}
