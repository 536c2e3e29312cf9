package engine

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/engine/streamstate"
)

// This file warns if ranks duplicate each other's work. A stream is read in lanes, which are parallel sequences of
// files. If there are fewer lanes than ranks, several ranks share a lane, and each of them reads and transforms all
// of that lane's rows.

// warnIfDuplicateReads warns if this rank reads at least 10% more rows than it uses because several ranks stream the
// same files. The warning names the stream with the most redundant work.
func (d *openedDataset) warnIfDuplicateReads(plan *streamPlan) {
	world := max(1, d.cfg.World)
	shared := plan.sharedStreams(world)
	var worst sharedStream
	var totalWaste float64
	for _, s := range shared {
		totalWaste += s.waste
		if s.waste > worst.waste {
			worst = s
		}
	}
	if totalWaste < 0.1 {
		return
	}
	var overall string
	if len(plan.Components) > 1 {
		overall = fmt.Sprintf(" of this source (%.0f%% more rows overall)", 100*totalWaste)
	}
	d.cfg.Warn(fmt.Sprintf("several ranks read the same files: %d ranks share the %s of %s (%s), "+
		"so this rank reads and transforms %.3g times its share%s. "+
		"The batches are not affected. To avoid the duplicate work, %s",
		world, plural(worst.lanes, "lane"), worst.Label(), plural(len(worst.Files), "file"), worst.readAmplification, overall,
		d.duplicateReadsAdvice(shared, worst.lanes)))
}

// sharedStream describes a stream whose files are read redundantly by several ranks.
type sharedStream struct {
	streamstate.Component
	lanes             int     // the number of file sequences read in parallel, across all ranks
	readAmplification float64 // the ratio of rows read to rows used on this rank
	waste             float64 // the unused rows, relative to the rows that this rank uses from all sources
}

// sharedStreams returns the streams from which this rank reads at least 1.5 times as many rows as it uses, because it
// shares their files with other ranks.
func (s *streamPlan) sharedStreams(worldSize int) (shared []sharedStream) {
	for _, component := range s.streams() {
		lanes := s.Sources[component.ID].Lanes
		first, end := s.rank.LanesOf(component.ID)
		// For example, if 8 ranks share 2 lanes, each reads 1/2 of the data instead of 1/8: a factor of 4.
		readFactor := float64(end-first) * float64(worldSize) / float64(lanes)
		if readFactor < 1.5 {
			continue
		}
		waste := (readFactor - 1) * float64(component.Weight) / float64(s.totalWeight())
		shared = append(shared, sharedStream{Component: component, lanes: lanes, readAmplification: readFactor, waste: waste})
	}
	return shared
}

// duplicateReadsAdvice returns a message that tells the user how to stop ranks from reading the same files, for
// example by raising Streaming.Lanes above currentLanes.
func (d *openedDataset) duplicateReadsAdvice(shared []sharedStream, currentLanes int) string {
	if d.cfg.Order == "sequential" {
		return "start a new run with shuffling enabled"
	}
	world := max(1, d.cfg.World)
	if lanes := recommendLanes(world, shared); lanes > currentLanes {
		return fmt.Sprintf("set Streaming.Lanes to %d for each stream, "+
			"so that each document is transformed %s (when resuming, also set Config.AllowChanges)",
			lanes, plural(world/lanes, "time"))
	}
	return "split the data into more files of similar size and start a new run"
}

// maxRanksPerLane is the most ranks that may share a lane in the result of recommendLanes.
const maxRanksPerLane = 4

// recommendLanes suggests how many files to read in parallel (Streaming.Lanes) so that few ranks read the same file.
// It tries the largest divisors of worldSize in descending order, and returns the first that splits every stream
// evenly. Failing that, it returns the last one for which there are enough files, or 0.
func recommendLanes(worldSize int, streams []sharedStream) int {
	lastPossible := 0
	for ranksPerLane := 1; ranksPerLane <= maxRanksPerLane; ranksPerLane++ {
		lanes := worldSize / ranksPerLane
		hasTooFewFiles := func(c sharedStream) bool { return len(c.Files) < lanes }
		if worldSize%ranksPerLane != 0 || lanes > bookmark.MaxLanes || slices.ContainsFunc(streams, hasTooFewFiles) {
			continue
		}
		isUneven := func(c sharedStream) bool { return stream.Evenness(c.Files, lanes) < minEvenness }
		if !slices.ContainsFunc(streams, isUneven) {
			return lanes
		}
		lastPossible = lanes
	}
	return lastPossible
}
