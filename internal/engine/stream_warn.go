package engine

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/engine/lanes"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/engine/streamstate"
)

// This file warns about stream configurations that shuffle poorly or waste work. A stream is read in lanes, each
// of which is a sequence of files. A lane resumes from a bookmark, its saved file position. Without one, it has
// to replay (read and transform again) its earlier rows.

// prepareStreams readies the streams for an iteration that starts at the given epoch and batch, allowing failed reads
// to be retried. It warns about poor shuffling, redundant reads, and a starting position that may be slow to reach or
// inexact.
func (d *openedDataset) prepareStreams(p *samplingPlan, epoch, firstBatch int) {
	lanePlan := p.stream
	if lanePlan == nil { // the data has no streams
		return
	}
	if !d.isValidEpoch(epoch) || firstBatch < 0 { // the position does not exist, so there is nothing to prepare
		return
	}
	optimizerSteps, _ := p.splitter.Steps(firstBatch)
	passed := lanePlan.rank.Passed(epoch, optimizerSteps) // the rows already consumed, by source and lane
	var total replayEstimate
	for source, component := range lanePlan.streams() {
		source.Retry()
		if component.Weight == 0 { // the mixture does not read this stream
			continue
		}
		passedByLane := passed[component.ID]
		d.warnIfTooFewFiles(source, component, len(passedByLane))
		d.warnIfSorted(p, source, component)
		source.WarnIfUnbalanced() // warns if the saved positions show that some files repeat faster than others
		total.add(lanePlan.estimateReplay(source, component.ID, passedByLane))
	}
	d.warnIfDuplicateReads(lanePlan)
	if total.mayDiffer || total.rows > longReplayBatches*p.batches.Size {
		d.cfg.warnResume(fmt.Sprintf("starting at step %d of epoch %d may be slow: no read position was saved for it, "+
			"so rank %d has to replay about %d earlier rows. "+
			"If the transform or a file has changed, documents may be repeated or skipped. "+
			"To avoid this, resume from the saved states of all ranks without skipping steps or epochs",
			firstBatch, epoch, d.cfg.Rank, total.rows))
	}
}

// replayEstimate describes the rows that this rank must read and transform again to reach its starting position in a
// stream.
type replayEstimate struct {
	rows int // the number of rows to replay
	// mayDiffer means that the replay might not reproduce the original rows. That is the case when this rank
	// needs another rank's saved state but lacks it: that rank may have detected a change to the stream.
	mayDiffer bool
}

func (r *replayEstimate) add(other replayEstimate) {
	r.rows += other.rows
	r.mayDiffer = r.mayDiffer || other.mayDiffer
}

// estimateReplay estimates how many rows of source this rank must reread to reach the target position. rowOffsets
// specifies that position for each of the stream's lanes (parallel readers).
func (s *streamPlan) estimateReplay(source *stream.Stream, sourceID int, rowOffsets []int) (total replayEstimate) {
	start := s.starts[sourceID]              // what the saved state says about this stream
	if start.Changed && start.AllowChanges { // a changed stream chooses its own resume position and warns separately
		return replayEstimate{}
	}
	first, end := s.rank.LanesOf(sourceID)
	for lane := first; lane < end; lane++ {
		rows := source.RowsToReplay(lane, rowOffsets[lane]) // only counts the rows; the replay happens later
		total.add(replayEstimate{rows: rows, mayDiffer: rows > 0 && start.IsMissingBookmarks()})
	}
	return total
}

// longReplayBatches is the length of a replay, in batches, above which a warning is issued.
const longReplayBatches = 16

// minEvenness is the lowest acceptable stream.Evenness: the percentage of the data that is read before the lane
// with the least data starts to repeat.
const minEvenness = 80

// warnIfTooFewFiles warns if source has fewer files than the requested number of lanes (parallel readers), or if its
// files cannot be divided evenly among the actualLanes lanes in use.
func (d *openedDataset) warnIfTooFewFiles(source *stream.Stream, component streamstate.Component, actualLanes int) {
	files := plural(len(component.Files), "file")
	requestedLanes := source.Lanes
	hasOneLanePerFile := actualLanes == len(component.Files)
	if actualLanes < requestedLanes && hasOneLanePerFile {
		d.cfg.Warn(fmt.Sprintf("too few files for parallel reading: %s has only %s, so the stream uses %s instead of %d, which reduces shuffle quality",
			component.Label(), files, plural(actualLanes, "lane"), requestedLanes))
	}
	if even := stream.Evenness(component.Files, actualLanes); even < minEvenness {
		d.cfg.Warn(fmt.Sprintf("the %s of %s cannot be divided evenly among %d lanes (parallel readers), "+
			"so rows begin to repeat after about %d%% of the data has been read; reduce Streaming.Lanes, or use smaller files",
			files, component.Label(), actualLanes, even))
	}
}

// warnIfSorted warns if source will be poorly shuffled because its data is sorted and too few files are read at a
// time. The warning may be issued later, once rows have been read.
func (d *openedDataset) warnIfSorted(p *samplingPlan, source *stream.Stream, component streamstate.Component) {
	if d.cfg.Order == "sequential" {
		return
	}
	if source.ByClass() {
		d.cfg.Warn(fmt.Sprintf("%s has one directory per class, but a stream shuffles only neighboring files, "+
			"so a batch may contain few classes; for training, use a Dataset (in Go, pipeline.Files), which shuffles all rows",
			component.Label()))
		return
	}
	lanePlan := p.stream
	actualLanes := lanePlan.Sources[component.ID].Lanes
	globalBatch := p.sampler.Global
	// Scale the lanes up to a whole batch: 4 lanes for a quarter of the batch shuffle as well as 16 for all of it.
	scaledLanes := actualLanes * lanePlan.totalWeight() / component.Weight
	if !lanes.TooFew(scaledLanes, globalBatch) {
		return
	}
	// The stream calls this function if the rows that it reads turn out to be sorted.
	source.WatchSorting(func(column string) {
		d.cfg.Warn(fmt.Sprintf("%s seems to be sorted by column %q, so batches will be poorly shuffled "+
			"(only %s for a global batch size of %d). Create smaller, shuffled shards with shardfeed convert --shuffle, "+
			"or use a Dataset (in Go, pipeline.Files), which shuffles all rows",
			component.Label(), column, plural(actualLanes, "lane"), globalBatch))
	})
}
