// Package job runs work that several processes share, as with --part i/n. They need no
// coordinator: each does its share and keeps the result hidden from readers, and the one that
// finds all shares done makes the output. [Run] has the order of these steps. Package output fills
// them in for tables, and explains them with an example. Package cache does so for an index.
package job

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// Dir returns the hidden directory beside an output, with a file extension such as ".parts".
func Dir(out, extension string) string {
	parent, name := filepath.Split(out)
	return filepath.Join(parent, "."+name+extension)
}

// Steps are the steps of one process. Each can be repeated after a kill, and can run while other
// processes run any other.
type Steps struct {
	// Finished reports whether the output is complete. It fails if another job has made it.
	Finished func() (bool, error)
	// Work does the share of this process.
	Work func() error
	// Join makes the output if all shares are done, and reports whether they are.
	Join func() (bool, error)
	// Clean removes the hidden files, once the output is complete.
	Clean func() error
}

// Run runs the steps that are left, and reports whether the output is complete.
func Run(s Steps) (complete bool, err error) {
	complete, err = s.Finished()
	if err != nil {
		return false, err
	}
	if !complete {
		err = s.Work()
	}
	if !complete && err == nil {
		complete, err = s.Join()
	}
	if !complete || err != nil {
		// A faster process may have made the output, and removed the files that this one was using.
		if finished, other := s.Finished(); !finished || other != nil {
			return false, err
		}
	}
	return true, s.Clean()
}

// Fingerprint is what all processes of a job must agree on. Its keys are words for the user.
type Fingerprint struct {
	// Plan has values that the user can read. A missing one is not set.
	Plan map[string]string `json:"plan"`
	// Checks has hashes. One counts only if both sides have it, since earlier releases stored fewer.
	Checks map[string]string `json:"checks,omitempty"`
}

// Changes says what differs from a stored fingerprint. unset stands for a missing value.
func (f Fingerprint) Changes(stored Fingerprint, unset string) (changes []string) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(stored.Plan)), maps.Keys(f.Plan))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		if stored.Plan[key] != f.Plan[key] {
			changes = append(changes, fmt.Sprintf("%s changed from %s to %s", key, cmp.Or(stored.Plan[key], unset), cmp.Or(f.Plan[key], unset)))
		}
	}
	if changes != nil { // which also change the hashes
		return changes
	}
	for _, key := range slices.Sorted(maps.Keys(f.Checks)) {
		if before, ok := stored.Checks[key]; ok && before != f.Checks[key] {
			return []string{key + " has changed"}
		}
	}
	return nil
}

// StartAgain advises how to get past the rows of another job in dir. Only a result of Dir is safe to
// remove: a finished output may be the source of this job.
func StartAgain(dir string) string {
	if strings.HasPrefix(filepath.Base(dir), ".") {
		return "remove " + dir + " to start again"
	}
	return "specify a different output path"
}
