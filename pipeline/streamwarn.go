package pipeline

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/lanes"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
)

// This file warns about stream configurations that shuffle poorly or waste work. A stream is read in lanes, each
// of which is a sequence of files. A lane resumes from a bookmark, its saved file position. Without one, it has
// to replay (read and transform again) its earlier rows.

// seekStreams prepares the streams for an iteration that starts after skip batches of an epoch. It lets failed lanes
// retry. It warns of too few files, sorted data, shared lanes, and replays that are long or may be inexact.
func (d *openData) seekStreams(current *plan, epoch, skip int) {
	lanePlan := current.stream
	if lanePlan == nil {
		return
	}
	if !d.hasEpoch(epoch) || skip < 0 {
		return
	}
	optimizerSteps, _ := current.splitter.Steps(skip)
	passed := lanePlan.rank.Passed(epoch, optimizerSteps) // the rows already consumed, by source and lane
	replayed := 0                                         // the rows that this rank's lanes must replay
	// mayDiffer is set if a replay might not reproduce the original rows. That is the case when the saved state of
	// some rank is missing, because it could have been the only one to show that the stream has changed.
	mayDiffer := false
	for s, component := range lanePlan.streams() {
		s.Retry()
		if component.Weight == 0 {
			continue
		}
		passedByLane := passed[component.ID]
		d.warnOfFewFiles(s, component, len(passedByLane))
		d.warnOfSorting(current, s, component)
		s.CompareBookmarks() // warns if the saved positions show that some files repeat faster than others
		start := lanePlan.starts[component.ID]
		if start.Changed && start.AllowChanges { // a changed stream chooses its own resume position and warns separately
			continue
		}
		first, end := lanePlan.rank.LanesOf(component.ID)
		for lane := first; lane < end; lane++ {
			rows := s.Replay(lane, passedByLane[lane]) // only counts the rows; the replay happens later
			replayed += rows
			if rows > 0 && start.LacksNeededRank() {
				mayDiffer = true
			}
		}
	}
	d.warnOfSharedLanes(lanePlan)
	if mayDiffer || replayed > longReplay*current.batches.Size {
		d.cfg.Warn(fmt.Sprintf("starting at step %d of epoch %d may be slow: no read position was saved for it, "+
			"so rank %d has to replay about %d earlier rows. "+
			"If the transform or a file has changed, documents may be repeated or skipped. "+
			"To avoid this, resume from the saved states of all ranks without skipping steps or epochs",
			skip, epoch, d.cfg.Rank, replayed))
	}
}

// longReplay is the length of a replay, in batches, above which a warning is issued.
const longReplay = 16

// leastEvenness is the lowest acceptable stream.Evenness: the percentage of the data that is read before the lane
// with the least data starts to repeat.
const leastEvenness = 80

// warnOfFewFiles warns if a stream has fewer files than the requested lanes, or if its files cannot be divided
// evenly among the lanes that it actually uses.
func (d *openData) warnOfFewFiles(s *stream.Stream, component streamstate.Component, actualLanes int) {
	files := plural(len(component.Files), "file")
	requestedLanes := s.Lanes
	if requestedLanes > actualLanes && actualLanes == len(component.Files) {
		d.cfg.Warn(fmt.Sprintf("too few files for parallel reading: %s has only %s, so the stream uses %s instead of %d, which reduces shuffle quality",
			component.Label(), files, plural(actualLanes, "lane"), s.Lanes))
	}
	if even := stream.Evenness(component.Files, actualLanes); even < leastEvenness {
		d.cfg.Warn(fmt.Sprintf("the %s of %s cannot be divided evenly among %d lanes (parallel readers), "+
			"so rows begin to repeat after about %d%% of the data has been read; reduce Streaming.Lanes, or use smaller files",
			files, component.Label(), actualLanes, even))
	}
}

// warnOfSorting warns if the files of a stream are sorted, and it reads too few of them at a time.
func (d *openData) warnOfSorting(current *plan, s *stream.Stream, component streamstate.Component) {
	if d.cfg.Order == "sequential" {
		return
	}
	if s.ByClass() {
		d.cfg.Warn(fmt.Sprintf("%s has one directory per class, but a stream shuffles only neighboring files, "+
			"so a batch may contain few classes; for training, use a Dataset (in Go, pipeline.Files), which shuffles all rows",
			component.Label()))
		return
	}
	lanePlan := current.stream
	sourceLanes := lanePlan.Sources[component.ID].Lanes
	globalBatch := current.sampler.Global
	// Scale the lanes up to a whole batch: 4 lanes for a quarter of the batch shuffle as well as 16 for all of it.
	scaledLanes := sourceLanes * lanePlan.totalWeight() / component.Weight
	if !lanes.TooFew(scaledLanes, globalBatch) {
		return
	}
	// The stream calls this function if the rows that it reads turn out to be sorted.
	s.WatchSorting(func(column string) {
		d.cfg.Warn(fmt.Sprintf("%s seems to be sorted by column %q, so batches will be poorly shuffled "+
			"(only %s for a global batch size of %d). Create smaller, shuffled shards with shardfeed convert --shuffle, "+
			"or use a Dataset (in Go, pipeline.Files), which shuffles all rows",
			component.Label(), column, plural(sourceLanes, "lane"), globalBatch))
	})
}

// warnOfSharedLanes warns if this rank duplicates much work because it shares lanes with other ranks. The
// warning names the source that wastes the most.
func (d *openData) warnOfSharedLanes(plan *streamPlan) {
	world := max(1, d.cfg.World)
	var worst streamstate.Component
	var shared []streamstate.Component
	var worstFactor float64            // how many times its fair share this rank reads of the worst source
	var worstWaste, totalWaste float64 // the extra rows read, as a fraction of this rank's rows
	for _, component := range plan.streams() {
		lanes := plan.Sources[component.ID].Lanes
		first, end := plan.rank.LanesOf(component.ID)
		// For example, if 8 ranks share 2 lanes, each reads 1/2 of the data instead of 1/8: a factor of 4.
		readFactor := float64(end-first) * float64(world) / float64(lanes)
		if readFactor < 1.5 {
			continue
		}
		shared = append(shared, component)
		sourceWaste := (readFactor - 1) * float64(component.Weight) / float64(plan.totalWeight())
		totalWaste += sourceWaste
		if sourceWaste > worstWaste {
			worst = component
			worstFactor = readFactor
			worstWaste = sourceWaste
		}
	}
	if totalWaste < 0.1 {
		return
	}
	advice := "split the data into more files of similar size and start a new run"
	if d.cfg.Order == "sequential" {
		advice = "start a new run with shuffling enabled"
	} else if betterLanes := lanesToShare(world, shared); betterLanes > plan.Sources[worst.ID].Lanes {
		advice = fmt.Sprintf("set Streaming.Lanes to %d for each stream, "+
			"so that each document is transformed %s (when resuming, also set Config.AllowChanges)",
			betterLanes, plural(world/betterLanes, "time"))
	}
	var overall string
	if len(plan.Components) > 1 {
		overall = fmt.Sprintf(" of this source (%.0f%% more rows overall)", 100*totalWaste)
	}
	laneText := plural(plan.Sources[worst.ID].Lanes, "lane")
	d.cfg.Warn(fmt.Sprintf("several ranks read the same files: %d ranks share the %s of %s (%s), "+
		"so this rank reads and transforms %.3g times its share%s. "+
		"The batches are not affected. To avoid the duplicate work, %s",
		world, laneText, worst.Label(), plural(len(worst.Files), "file"), worstFactor, overall, advice))
}

// mostSharing is the most ranks that may share a lane in the advice of warnOfSharedLanes.
const mostSharing = 4

// lanesToShare returns the number of lanes to recommend, or 0 if none is possible. It tries 1 to mostSharing ranks
// per lane, so 8, 4 and 2 lanes for 8 ranks. It returns the first number among which all files can be divided evenly,
// or else the last possible one.
func lanesToShare(world int, streams []streamstate.Component) int {
	lastPossible := 0
	for ranksPerLane := 1; ranksPerLane <= mostSharing; ranksPerLane++ {
		lanes := world / ranksPerLane
		hasTooFewFiles := func(c streamstate.Component) bool { return len(c.Files) < lanes }
		if world%ranksPerLane != 0 || lanes > bookmark.MaxLanes || slices.ContainsFunc(streams, hasTooFewFiles) {
			continue
		}
		isUneven := func(c streamstate.Component) bool { return stream.Evenness(c.Files, lanes) < leastEvenness }
		if !slices.ContainsFunc(streams, isUneven) {
			return lanes
		}
		lastPossible = lanes
	}
	return lastPossible
}
