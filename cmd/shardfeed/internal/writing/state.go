package writing

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// currentVersion is the format version of a write job. For earlier versions, see migrate.go.
const currentVersion = 4

// executorKey is the key in Fingerprint.Plan that marks a job as run by a Python executor. Its value is a token that
// identifies the job.
const executorKey = "executor"

// progressInterval is how often a writer saves its state, so that the coordinating process can report progress.
const progressInterval = 2 * time.Second

// progress records how much of one process's share of a write has been completed.
type progress struct {
	Rows int  `json:"rows"` // number of output rows written
	Used int  `json:"used"` // number of source rows fully consumed
	Done bool `json:"done"`
}

// state holds the settings and progress of one part of a write job. Until the part is done, the counts are only for
// display: a resumed write derives its position from the rows actually saved.
type state struct {
	Version int `json:"version"`
	Parts   int `json:"parts"`
	job.Fingerprint
	Probe json.RawMessage `json:"probe,omitempty"`
	progress
	Tables    int  `json:"shards"`
	IsAdopted bool `json:"adopted,omitempty"` // see Job.IsAdopted
}

// newState returns the initial state for j, before any rows have been written.
func (j Job) newState() state {
	return state{Version: currentVersion, Parts: j.Parts, Fingerprint: j.Fingerprint}
}

func (p *part) saveState() error {
	defer p.saves.start()()
	text, err := stablejson.Marshal(progressRecord{p.total, p.state.Probe})
	if err != nil {
		return err
	}
	if p.state.Done {
		return p.committer.Done(text)
	}
	return p.committer.Save(text)
}

// setProbe records a new probe (a fingerprint of the transform's output) and saves it. Saving requires an fsync, so
// once rows have been written, it is skipped if the last save was under a second ago. A process's first probe is
// always saved, because it identifies the code that produces the following rows.
func (p *part) setProbe(probe json.RawMessage) error {
	p.state.Probe = probe
	if p.hasSavedProbe && p.total.Rows > 0 && !p.saves.isDue(time.Second) {
		return nil
	}
	p.hasSavedProbe = true
	return p.saveState()
}

// redactSecrets returns a copy of f with passwords and signatures removed from the URLs in f.Plan.
func redactSecrets(f job.Fingerprint) job.Fingerprint {
	plan := map[string]string{}
	for key, value := range f.Plan {
		plan[key] = redact.Text(value)
	}
	f.Plan = plan
	return f
}

// checkCompatible returns an error if the state s, which was saved in dir, belongs to a job with different settings
// than j.
func (j Job) checkCompatible(s state, dir string) error {
	switch stored, current := s.Plan[executorKey], j.Plan[executorKey]; {
	case stored != "" && current == "":
		return inputErrorf("cannot resume the write in %s without an executor, because it was started with one; "+
			"pass an executor to write(), or %s", dir, job.RestartAdvice(dir))
	case stored != "" && current != stored: // a resumed write would have reused the stored token
		return inputErrorf("%s is in use by a more recent call to write(); "+
			"let that call finish, or continue its work by calling write() again with resume=True", dir)
	}
	var changes []string
	if s.Version != currentVersion && !s.isEarlierVersion() {
		changes = append(changes, "the rows were written by a different version of shardfeed")
	}
	if s.Parts != j.Parts {
		changes = append(changes, fmt.Sprintf("the number of parts changed from %d to %d", s.Parts, j.Parts))
	}
	fingerprint := j.Fingerprint
	if s.isEarlierVersion() && j.EarlierPlan != nil {
		fingerprint.Plan = j.EarlierPlan
		fingerprint = redactSecrets(fingerprint)
	}
	if changes != nil { // these changes already explain why the hashes differ
		fingerprint.Checks = nil
	}
	// An earlier release saved URLs unredacted.
	changes = append(changes, fingerprint.Changes(redactSecrets(s.Fingerprint), "None")...)
	if changes == nil {
		return nil
	}
	return inputErrorf("%s contains rows that were written with different settings: %s; "+
		"use the same source and options, or %s", dir, strings.Join(changes, "; "), job.RestartAdvice(dir))
}
