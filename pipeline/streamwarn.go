package pipeline

import (
	"fmt"

	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
)

// Seek tells the streams that a loop begins with a step. It warns if that is slow, and lets lanes that
// have failed try again. Epoch and Epochs call it, and a program with a loader of its own should.
func (p *Pipeline) Seek(epoch, skip int) {
	plan := p.plan().stream
	if plan == nil || epoch < 0 || skip < 0 || epoch > 0 && p.Endless() {
		return
	}
	passed := plan.rank.Passed(epoch, skip)
	replayed := 0
	for s, part := range plan.streams() {
		s.Retry()
		if part.Weight == 0 {
			continue
		}
		lanes := passed[part.ID]
		p.warnOfStreamLanes(s, part, len(lanes))
		first, end := plan.rank.Lanes(len(lanes))
		for lane := first; lane < end; lane++ {
			replayed += s.Replay(lane, lanes[lane])
		}
	}
	if replayed > longReplay*p.plan().batches.Size {
		p.cfg.Warn(fmt.Sprintf("before step %d of epoch %d, rank %d has to replay about %d earlier rows, since it lacks their bookmarks: that takes as long as loading %d of its batches, and gives the right rows. To avoid it, resume from the saved positions of all ranks, and skip no steps or epochs", skip, epoch, p.cfg.Rank, replayed, replayed/p.plan().batches.Size))
	}
}

// longReplay is the number of batches from which a replay is announced.
const longReplay = 16

// warnOfStreamLanes warns if the lanes of a stream repeat work or rows.
func (p *Pipeline) warnOfStreamLanes(s *stream.Stream, part streamstate.Part, lanes int) {
	files := counted(len(part.Files), "file")
	if s.Lanes > lanes && lanes == len(part.Files) {
		p.cfg.Warn(fmt.Sprintf("%s has only %s, so it has %s in place of %d, and shuffles less", part.Label(), files, counted(lanes, "lane"), s.Lanes))
	}
	if even := stream.Evenness(part.Files, lanes); even < 80 {
		p.cfg.Warn(fmt.Sprintf("the %s of %s are too few or too uneven for %d lanes: rows begin to repeat when about %d %% of all have come. Use fewer Streaming.Lanes, or smaller files", files, part.Label(), lanes, even))
	}
	first, end := p.plan().stream.rank.Lanes(lanes)
	world := max(1, p.cfg.World)
	times := float64(end-first) * float64(world) / float64(lanes)
	if times < 1.5 {
		return
	}
	advice := "split the data into more files of similar size"
	if p.cfg.Order == "sequential" {
		advice = "shuffle the data"
	} else if stream.Evenness(part.Files, world) >= 80 {
		advice = "set Streaming.Lanes to a multiple of the ranks"
	}
	p.cfg.Warn(fmt.Sprintf("%d ranks share the %s of %s (%s), so rank %d reads and transforms %.3g times its share. The rows are right. To avoid the cost in a new run, %s", world, counted(lanes, "lane"), part.Label(), files, p.cfg.Rank, times, advice))
}
