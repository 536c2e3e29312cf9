package stream

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file warns the user when a run resumes with a changed stream, for example with a new transform. Each affected
// lane (one of the stream's parallel readers) then restarts near its saved position, which may skip or repeat
// documents.

// warnResume reports message, a warning that resuming may lose, repeat or reorder rows.
func (s *Stream) warnResume(message string) {
	warn := s.WarnResume
	if warn == nil {
		warn = s.Options.Warn
	}
	warn(message)
}

// resumeOutcome summarizes the result of comparing a resumed stream with its checkpoint.
type resumeOutcome struct {
	rowsDiffer    bool // the stream now produces different rows
	skipsWindows  bool // the checkpoint does not list its undelivered rows, so lanes restart at their next window
	isApproximate bool // some read positions are missing or outdated, so the resume is not exact
}

const reportInputsAdvice = "make the transform report the input row of each output row (with the __input__ key in a " +
	"batched Python transform, or with Rows.SetInputs in Go)"

// warnStreamChanged warns the user that the stream differs from its checkpoint, explaining where reading continues and
// whether documents may be skipped or repeated.
func (s *Stream) warnStreamChanged(state bookmark.ResumeState, restarts []*restartPlan, outcome resumeOutcome) {
	// The last two cases share this text. Its second %s explains how reading continues.
	const changedStreamFormat = "stream %s produces different rows than when the state was saved, because its transform, " +
		"its packed length or a file has changed. %s. From now on, resuming exactly requires the saved states of all ranks"
	switch {
	case outcome.isApproximate:
		s.warnResume(fmt.Sprintf("stream %s is resuming from an approximate position after a change to its files, "+
			"transform or settings, so documents may be repeated or skipped. "+
			"To resume exactly, load the saved states of all ranks", s.name))
	case outcome.skipsWindows:
		s.warnResume(fmt.Sprintf(changedStreamFormat, s.name, windowRestartExplanation))
	case outcome.rowsDiffer:
		s.warnResume(fmt.Sprintf(changedStreamFormat, s.name, "Reading resumes with the input rows that have not been delivered "+
			"yet. The rest of a partially delivered row may be skipped; "+
			"the consumption statistics report how many documents are affected"))
	}
	s.warnSkippedDocuments(state, restarts, outcome)
}

// warnSkippedDocuments warns if the restart plans drop any documents. It also warns if the user has fast-forwarded past
// some training steps, because those steps may no longer contain the documents that the user meant to skip. Nil plans
// are ignored.
func (s *Stream) warnSkippedDocuments(state bookmark.ResumeState, restarts []*restartPlan, outcome resumeOutcome) {
	var omitted bookmark.DropCounts
	lanesShowSkippedSteps := false
	for _, r := range restarts {
		if r == nil {
			continue
		}
		omitted = omitted.Plus(r.newDrops)
		lanesShowSkippedSteps = lanesShowSkippedSteps || r.skippedSteps
	}
	omitsUnknownNumber := omitted.UncountedSkips > 0
	if omitsUnknownNumber && !outcome.isApproximate { // an approximate resume has its own warning
		s.warnResume(fmt.Sprintf("%s: resuming skips the remaining rows of some shuffle windows because the "+
			"saved state does not record which rows were already used", s.name))
	}
	if omitted.Skipped > 0 { // documents that did not fit into the checkpoint
		s.warnResume(fmt.Sprintf("%s: this rank skips %d documents because the saved state reached its size limit and "+
			"could not record them; to reduce the size of the state, %s", s.name, omitted.Skipped, reportInputsAdvice))
	}
	// The lanes infer skipped steps from gaps in the saved positions, which is reliable only if none are missing.
	if state.SkippedSteps || (lanesShowSkippedSteps && !outcome.isApproximate) {
		s.warnResume(fmt.Sprintf("stream %s has changed since the state was saved, so the skipped steps may not contain the documents you meant to skip; "+
			"to exclude specific documents, filter them out in the transform instead of skipping steps", s.name))
	}
}
