package writing

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// version is the format version of the unfinished files.
const version = 1

// state is the content of part.json.
type state struct {
	Version int               `json:"version"`
	Parts   int               `json:"parts"`
	Plan    map[string]string `json:"plan"`
	Checks  map[string]string `json:"checks,omitempty"`
	Probe   json.RawMessage   `json:"probe,omitempty"`

	Done   bool `json:"done"` // Rows and Shards count only if it is set
	Rows   int  `json:"rows"`
	Shards int  `json:"shards"`
}

func (p *part) save() error {
	dir := p.partDir(p.Part)
	p.saved = time.Now()
	return writeJSON(filepath.Join(dir, partName), dir, p.state)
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
	keys := slices.AppendSeq(slices.Collect(maps.Keys(s.Plan)), maps.Keys(j.Plan))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		if s.Plan[key] != j.Plan[key] {
			changes = append(changes, fmt.Sprintf("%s was %s, and is %s now", key, cmp.Or(s.Plan[key], "None"), cmp.Or(j.Plan[key], "None")))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(j.Checks)) {
		before, stored := s.Checks[key]
		if changes == nil && stored && before != j.Checks[key] {
			changes = append(changes, key+" has changed")
		}
	}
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
func (p *part) written() (Status, error) {
	var states []state
	if err := readJSON(filepath.Join(p.out, writtenName), &states); err != nil {
		return Status{}, err
	}
	var s state
	if len(states) > 0 {
		s = states[min(p.Part, len(states)-1)]
	}
	return Status{Rows: s.Rows, Done: true, Probes: []json.RawMessage{s.Probe}, Dir: p.out}, p.check(s, p.out)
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
func writeJSON(name, temp string, v any) error {
	f, err := os.Create(filepath.Join(temp, fmt.Sprintf(".new-%x", rand.Uint64())))
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(json.NewEncoder(f).Encode(v), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), name)
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return !errors.Is(err, fs.ErrNotExist)
}
