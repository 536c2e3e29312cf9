package pipeline

import (
	"fmt"

	"github.com/shardfeed/shardfeed/pipeline/internal/lanes"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
)

// seekStreams is Pipeline.Seek for the pipeline's current plan.
func (d *openData) seekStreams(current *plan, epoch, skip int) {
	plan := current.stream
	if plan == nil || epoch < 0 || skip < 0 || epoch > 0 && d.set.Endless() {
		return
	}
	finished, _ := current.splitter.Steps(skip)
	passed := plan.rank.Passed(epoch, finished)
	replayed := 0
	for s, component := range plan.streams() {
		s.Retry()
		if component.Weight == 0 {
			continue
		}
		lanes := passed[component.ID]
		d.warnOfFewFiles(s, component, len(lanes))
		d.warnOfSorting(current, s, component)
		s.CompareBookmarks()
		first, end := plan.rank.Lanes(len(lanes))
		for lane := first; lane < end; lane++ {
			replayed += s.Replay(lane, lanes[lane])
		}
	}
	d.warnOfSharedLanes(plan)
	if replayed > longReplay*current.batches.Size {
		d.cfg.Warn(fmt.Sprintf("before step %d of epoch %d, rank %d has to replay about %d earlier rows, since it lacks their bookmarks: that takes as long as loading %d of its batches, and gives the right rows. To avoid it, resume from the saved positions of all ranks, and skip no steps or epochs", skip, epoch, d.cfg.Rank, replayed, replayed/current.batches.Size))
	}
}

// longReplay is the number of batches from which a replay is announced.
const longReplay = 16

// warnOfFewFiles warns if the files of a stream don't suffice for its lanes.
func (d *openData) warnOfFewFiles(s *stream.Stream, component streamstate.Component, lanes int) {
	files := plural(len(component.Files), "file")
	if s.Lanes > lanes && lanes == len(component.Files) {
		d.cfg.Warn(fmt.Sprintf("%s has only %s, so it has %s in place of %d, and shuffles less", component.Label(), files, plural(lanes, "lane"), s.Lanes))
	}
	if even := stream.Evenness(component.Files, lanes); even < 80 {
		d.cfg.Warn(fmt.Sprintf("the %s of %s are too few or too uneven for %d lanes: rows begin to repeat when about %d %% of all have come. Use fewer Streaming.Lanes, or smaller files", files, component.Label(), lanes, even))
	}
}

// warnOfSorting warns if the files of a stream are sorted, and it reads too few of them at a time.
func (d *openData) warnOfSorting(current *plan, s *stream.Stream, component streamstate.Component) {
	if d.cfg.Order == "sequential" {
		return
	}
	if s.ByClass() {
		d.cfg.Warn(fmt.Sprintf("%s has a folder for each class, and a stream shuffles only neighboring files, so a batch may have few classes: to train on it, use a Dataset (in Go, pipeline.Files), which shuffles all rows", component.Label()))
		return
	}
	plan := current.stream
	count, global := plan.Sources[component.ID].Lanes, current.sampler.Global
	if !lanes.TooFew(count*plan.weights()/component.Weight, global) {
		return
	}
	s.WatchSorting(func(column string) {
		d.cfg.Warn(fmt.Sprintf("%s seems to be sorted by %q, and has only %s for a global batch of %d, so a batch has few of that column's values: that spoils training. Make smaller, shuffled shards once with shardfeed convert --shuffle, or use a Dataset (in Go, pipeline.Files), which shuffles all rows", component.Label(), column, plural(count, "lane"), global))
	})
}

// warnOfSharedLanes warns if the rank repeats much work of others. It names the source that costs most.
func (d *openData) warnOfSharedLanes(plan *streamPlan) {
	world := max(1, d.cfg.World)
	var worst streamstate.Component
	var worstTimes, worstWaste, waste float64 // as a share of the rank's rows
	for _, component := range plan.streams() {
		lanes := plan.Sources[component.ID].Lanes
		first, end := plan.rank.Lanes(lanes)
		times := float64(end-first) * float64(world) / float64(lanes)
		if times < 1.5 {
			continue
		}
		own := (times - 1) * float64(component.Weight) / float64(plan.weights())
		waste += own
		if own > worstWaste {
			worst, worstTimes, worstWaste = component, times, own
		}
	}
	if waste < 0.1 {
		return
	}
	advice := "split the data into more files of similar size"
	if d.cfg.Order == "sequential" {
		advice = "shuffle the data"
	} else if stream.Evenness(worst.Files, world) >= 80 {
		advice = fmt.Sprintf("set Streaming.Lanes to %d", world)
	}
	cost := fmt.Sprintf("%.3g times its share", worstTimes)
	if len(plan.Components) > 1 {
		cost += fmt.Sprintf(" of it, and %.0f %% more rows in all", 100*waste)
	}
	lanes := plural(plan.Sources[worst.ID].Lanes, "lane")
	d.cfg.Warn(fmt.Sprintf("%d ranks share the %s of %s, which has %s, so this rank reads and transforms %s. The rows are right. To avoid the cost in a new run, %s", world, lanes, worst.Label(), plural(len(worst.Files), "file"), cost, advice))
}
