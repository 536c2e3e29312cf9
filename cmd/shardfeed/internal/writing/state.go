package writing

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// The versions of a job. A new one has typedVersion, and an unfinished one goes on with its own.
// Versions 2 and 3 differ from it only in how Python reads some sources: see _writing/target.py.
const (
	releasedVersion = 1 // flat columns with exact ones beside them, in the files released_*.go
	typedVersion    = 4
)

func (j Job) isReleased() bool { return j.Version == releasedVersion }

// executorKey is in the plan of a job whose parts are the tasks of a Python executor. Its value is the job's token.
const executorKey = "executor"

// progressInterval is the time after which a part saves its state, so that a driver sees progress.
const progressInterval = 2 * time.Second

// progress says how far a part has come.
type progress struct {
	Rows int  `json:"rows"` // that are written
	Used int  `json:"used"` // rows of the source that are used up
	Done bool `json:"done"`
}

// state describes a part. Until the part is done, the counts are only for display. A resume takes its
// position from the recorded tables and the log.
type state struct {
	Version int `json:"version"`
	Parts   int `json:"parts"`
	job.Fingerprint
	Probe json.RawMessage `json:"probe,omitempty"`
	progress
	Tables int `json:"shards"`
}

// newState returns the state of a part that has no rows yet.
func (j Job) newState() state {
	return state{Version: j.Version, Parts: j.Parts, Fingerprint: j.Fingerprint}
}

func (p *part) save() error {
	p.saved = time.Now()
	text, err := json.Marshal(note{p.all, p.state.Probe})
	if err != nil {
		return err
	}
	if p.state.Done {
		return p.work.Done(text)
	}
	return p.work.Save(text)
}

// setProbe replaces the probe. Saving it takes a sync, so once the part has rows, that is skipped within a
// second of the last save. The first probe of this process is always saved, because it identifies the code that
// computes the next rows.
func (p *part) setProbe(probe json.RawMessage) error {
	p.state.Probe = probe
	if p.probed && p.all.Rows > 0 && time.Since(p.saved) < time.Second {
		return nil
	}
	p.probed = true
	return p.save()
}

// withoutSecrets removes passwords and signatures from the URLs in a plan.
func withoutSecrets(f job.Fingerprint) job.Fingerprint {
	plan := map[string]string{}
	for key, value := range f.Plan {
		plan[key] = redact.Text(value)
	}
	f.Plan = plan
	return f
}

// check refuses a state from dir that belongs to another job.
func (j Job) check(s state, dir string) error {
	switch stored, own := s.Plan[executorKey], j.Plan[executorKey]; {
	case stored != "" && own == "":
		return refuse("cannot resume the write in %s without an executor, because it was started with one; "+
			"pass an executor to write(), or %s", dir, job.StartAgain(dir))
	case stored != "" && own != stored: // a resume takes the stored token
		return refuse("%s is in use by a more recent call to write(); "+
			"let that call finish, or continue its work by calling write() again with resume=True", dir)
	}
	var changes []string
	if s.Version != j.Version {
		changes = append(changes, "the rows were written by a different version of shardfeed")
	}
	if s.Parts != j.Parts {
		changes = append(changes, fmt.Sprintf("the number of parts changed from %d to %d", s.Parts, j.Parts))
	}
	fingerprint := j.Fingerprint
	if changes != nil { // these explain why the hashes differ
		fingerprint.Checks = nil
	}
	changes = append(changes, fingerprint.Changes(withoutSecrets(s.Fingerprint), "None")...) // an earlier release stored the secrets
	if changes == nil {
		return nil
	}
	return refuse("%s contains rows that were written with different settings: %s; "+
		"use the same source and options, or %s", dir, strings.Join(changes, "; "), job.StartAgain(dir))
}
