package writing

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/internal/job"
)

// version is the format version of the unfinished files.
const version = 1

// state is the content of part.json.
type state struct {
	Version int `json:"version"`
	Parts   int `json:"parts"`
	job.Fingerprint
	Probe json.RawMessage `json:"probe,omitempty"`

	Done   bool `json:"done"` // Rows and Tables count only if it is set
	Rows   int  `json:"rows"`
	Tables int  `json:"shards"`
}

func (p *part) save() error {
	dir := p.partDir(p.Part)
	p.saved = time.Now()
	return p.writeJSON(filepath.Join(dir, partName), dir, p.state)
}

// setProbe replaces the probe. Saving it takes a sync, so a later probe may have to wait.
func (p *part) setProbe(probe json.RawMessage) error {
	p.state.Probe = probe
	if p.all.Rows > 0 && time.Since(p.saved) < time.Second {
		return nil
	}
	return p.save()
}

// check refuses a state from dir that belongs to another job.
func (j Job) check(s state, dir string) error {
	var changes []string
	if s.Version != version {
		changes = append(changes, "another version of shardfeed wrote them")
	}
	if s.Parts != j.Parts {
		changes = append(changes, fmt.Sprintf("the number of parts was %d, and is %d now", s.Parts, j.Parts))
	}
	fingerprint := j.Fingerprint
	if changes != nil { // these explain why the hashes differ
		fingerprint.Checks = nil
	}
	changes = append(changes, fingerprint.Changes(s.Fingerprint, "None")...)
	if changes == nil {
		return nil
	}
	return refuse("%s has rows of a different write: %s: use the same source and options, or remove it to start again", dir, strings.Join(changes, "; "))
}

// otherProbe checks other parts until one has a probe, and returns that. join checks all.
func (p *part) otherProbe() (json.RawMessage, error) {
	entries, err := os.ReadDir(p.work)
	for _, e := range entries {
		var s state
		if e.Name() == strconv.Itoa(p.Part) || readJSON(filepath.Join(p.work, e.Name(), partName), &s) != nil {
			continue
		}
		if err := p.check(s, p.work); err != nil || s.Probe != nil {
			return s.Probe, err
		}
	}
	return nil, err
}

// written returns the status of this part if the job is finished, or else fs.ErrNotExist.
func (p *part) written() (status, error) {
	var states []state
	if err := readJSON(filepath.Join(p.out, writtenName), &states); err != nil {
		return status{}, err
	}
	var s state
	if len(states) > 0 {
		s = states[min(p.Part, len(states)-1)]
	}
	return status{Rows: s.Rows, Done: true, Probes: []json.RawMessage{s.Probe}, Dir: p.out}, p.check(s, p.out)
}

func readJSON(name string, v any) error {
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("%s is damaged: remove %s to write its rows again: %w", name, filepath.Dir(name), err)
	}
	return nil
}

// writeJSON replaces a file atomically, by way of a file in the directory temp.
func (j Job) writeJSON(name, temp string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return atomicdir.WriteFile(name, append(text, '\n'), atomicdir.FileOptions{TempDir: temp, Volatile: j.temporary})
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return !errors.Is(err, fs.ErrNotExist)
}
