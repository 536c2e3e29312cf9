package engine

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/streamstate"
	"github.com/shardfeed/shardfeed/internal/engine/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file resumes a run whose dataset contains a stream. A cursor is the run's saved position. With gradient
// accumulation, the cursors in this file count whole optimizer steps.
//
// A stream is read in lanes, which are parallel sequences of files. Each rank saves a bookmark (file position) for
// each of its lanes, along with its counts of delivered rows. A cursor may combine the bookmarks and counts of several
// ranks: see JoinCursors. resume_lanes.go decides where each lane continues.

// streamCursor is a parsed checkpoint for a dataset that contains a Stream.
type streamCursor struct {
	sampler.Cursor
	state     streamstate.State     // the sources, indexed by ID, and the history of their weights
	bookmarks streamstate.Bookmarks // the saved file positions
	counts    tally.RunCounts       // the row and token counts of each rank included in the checkpoint
}

func parseStreamCursor(c sampler.Cursor) (saved streamCursor, err error) {
	saved.Cursor = c
	if saved.state, err = streamstate.Parse(c.Order); err != nil {
		return saved, err
	}
	if saved.bookmarks, err = saved.state.ParseBookmarks(c.Bookmarks); err != nil {
		return saved, err
	}
	saved.counts, err = tally.Parse(c.Bookmarks, len(saved.state.Sources)) // the counts are stored in the same string
	return saved, err
}

// resumeWithStreams returns the sampling plan and position for resuming from cursor c, for a dataset that contains a
// Stream.
func (r resumer) resumeWithStreams(c sampler.Cursor) (*samplingPlan, sampler.Cursor, error) {
	saved, err := parseStreamCursor(c)
	if err != nil {
		return nil, c, err
	}
	saved.state.SetFingerprints(r.savedFiles)
	if err := r.checkSettings(c); err != nil {
		return nil, c, err
	}
	continued, comparison, err := r.rebuildStreamPlan(saved)
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state does not match the dataset: %w", err)
	}
	continued, at, err := r.finishResume(continued, c, comparison.At, comparison.Warnings)
	if err != nil {
		return nil, c, err
	}
	err = continued.stream.restorePositions(saved, at, r.isMidStep && at.Epoch == c.Epoch, r.cfg)
	return continued, at, err
}

// rebuildStreamPlan checks the saved checkpoint against the current dataset, and builds the sampling plan for the
// resumed run. The second result contains the resume position and any warnings.
func (r resumer) rebuildStreamPlan(saved streamCursor) (*samplingPlan, streamstate.ResumedRun, error) {
	data := streamstate.RunConfig{
		Data:             r.cfg.samplingInput(r.set),
		DropLast:         r.cfg.DropLast,
		LaneChangeAdvice: func(id int) string { return r.laneChangeAdvice(saved, id) },
	}
	comparison, err := saved.state.Resume(data, saved.Cursor)
	if err != nil {
		return nil, comparison, err
	}
	if err := r.checkChanges(comparison.Changes, nil); err != nil {
		return nil, comparison, err
	}
	continued, err := buildStreamPlan(r.cfg, data.Data, comparison.Run)
	return continued, comparison, err
}

// laneChangeAdvice returns instructions for resuming a stream with a different number of parallel readers
// (Streaming.Lanes). It returns "" if the checkpoint and the configuration already allow that.
func (r resumer) laneChangeAdvice(saved streamCursor, sourceID int) string {
	switch {
	case !saved.supportsLaneChange(sourceID):
		return "train with this version until every lane (parallel reader) has produced a row, save the state, " +
			"and resume from it with Config.AllowChanges"
	case !r.cfg.AllowChanges || r.isMidStep: // new lanes would have no rows for the rest of the step
		return "resume with Config.AllowChanges from a state saved at the end of an optimizer step"
	}
	return ""
}

// supportsLaneChange reports whether the checkpoint contains enough detail to resume the given source with a
// different number of lanes (parallel readers). It returns false only if that detail is known to be missing, as in
// checkpoints whose bookmarks do not track their inputs.
func (c streamCursor) supportsLaneChange(sourceID int) bool {
	hasStarted := c.Epoch > 0 || c.Step > 0
	if hasStarted && !c.bookmarks.TracksInputs() { // no bookmark is in the current format
		return false
	}
	hasAllRanks := c.hasCounts() && c.counts.MissingRanks() == nil
	if !hasAllRanks {
		// Each rank may have loaded different bookmarks. All ranks must reach the same decision, so look no further.
		return true
	}
	// Check that each bookmark records its undelivered rows.
	maxLanes := slices.Max(c.state.Sources[sourceID].LaneCountHistory()) // the most lanes that the source has ever had
	return bookmark.ListsPendingInputs(c.bookmarks.ForSource(sourceID), maxLanes)
}

// hasCounts reports whether the checkpoint contains row counts from at least one rank, with no conflicts between
// ranks.
func (c streamCursor) hasCounts() bool { return len(c.counts) > 0 && c.counts.CheckConsistent() == nil }
