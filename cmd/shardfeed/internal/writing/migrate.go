package writing

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// Releases up to v0.5.0 wrote jobs of the versions 1 to 3, whose probes and column types cannot be reproduced.
//
// A finished output of such a job is accepted if its settings match, and its probes are ignored. In an unfinished job,
// each part with an earlier version is obsolete: package output compares its settings, and then starts it again. This
// replaces one part at a time, so the other parts may be running, and the process may be killed at any moment.
//
// Users don't run a part again once it is done, so an obsolete part that is done is an orphan. Python writes the
// orphans when no other part remains, with Job.IsAdopted set. They remain orphans until they are done again.

// isEarlierVersion reports whether s was saved with a format version whose rows cannot be continued.
func (s state) isEarlierVersion() bool { return 0 < s.Version && s.Version < currentVersion }

// isObsolete implements upload.Config.IsObsolete.
func isObsolete(plan json.RawMessage) bool {
	var s state
	return json.Unmarshal(plan, &s) == nil && s.isEarlierVersion()
}

// parseReceipt returns the final state of each part of the finished output out, without unusable probes.
func parseReceipt(out string, receipt []byte) (states []state, err error) {
	err = unmarshalSaved(out, receipt, &states)
	for i, s := range states {
		if s.isEarlierVersion() {
			states[i].Probe = nil
		}
	}
	return states, err
}

// EarlierJob describes what remains of a job that was started with an earlier format version. It is zero for any
// other job.
type EarlierJob struct {
	Version       int   `json:"version"`        // the earlier version, or 0 if no stored settings have it
	MustRecompute bool  `json:"must_recompute"` // whether any part is obsolete or an orphan
	Orphans       []int `json:"orphans"`        // in ascending order
}

// addPart accounts for a part of an unfinished job, which was last written with plan.
func (e *EarlierJob) addPart(part int, plan state, isDone bool) {
	e.addSettings(plan)
	isOrphan := plan.IsAdopted && !isDone
	if plan.isEarlierVersion() {
		isOrphan = isDone
	}
	if isOrphan {
		e.Orphans = append(e.Orphans, part)
		slices.Sort(e.Orphans)
	}
	e.MustRecompute = e.MustRecompute || isOrphan || plan.isEarlierVersion()
}

func (e *EarlierJob) addSettings(s state) {
	if s.isEarlierVersion() {
		e.Version = s.Version
	}
}

// FindEarlierJob describes the job that writes to out, if it was started with an earlier format version.
func FindEarlierJob(ctx context.Context, session *upload.Session, out string) (EarlierJob, error) {
	o, err := loadJobSummary(ctx, out, Job{}.outputJob(session, out, pythonConn{}).Target())
	return o.Earlier, err
}
