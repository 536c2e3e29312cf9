// Package job runs work that is split across several processes, as with --part i/n. No coordinator is needed: each
// process does its share and keeps the result hidden from readers, and the process that finds all shares complete
// assembles the output. [Run] defines the order of these steps. Package output implements them for tables, and
// explains them with an example. Package indexing implements them for an index.
package job

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
)

// Dir returns the path of the hidden working directory next to the output path out. Its name ends in extension, such
// as ".parts".
func Dir(out, extension string) string {
	parent, name := filepath.Split(out)
	return filepath.Join(parent, "."+name+extension)
}

// Steps holds the functions that each process of a job runs. Every step must be safe to repeat after a crash, and to
// run concurrently with any step in other processes.
type Steps struct {
	// Finished reports whether the output is complete. It returns an error if a different job created the output.
	Finished func() (bool, error)
	// Work does this process's share of the job.
	Work func() error
	// Join assembles the output if all processes have finished their shares, and reports whether they have.
	Join func() (bool, error)
	// Clean removes the hidden files, once the output is complete. It must first sync the output's name, because the
	// process that has created the output may not have done so yet.
	Clean func() error
}

// Run runs the remaining steps of a job, and reports whether the output is complete.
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
	if errors.Is(err, atomicdir.ErrNotSynced) { // the output may look complete, but is not safe
		return false, err
	}
	if !complete || err != nil {
		// A faster process may have made the output, and removed the files that this one was using.
		if finished, checkErr := s.Finished(); !finished || checkErr != nil {
			return false, err
		}
	}
	return true, s.Clean()
}

// Fingerprint holds the settings that all processes of a job must agree on. Its map keys appear in messages to the
// user.
type Fingerprint struct {
	// Plan contains human-readable settings. A missing key means that the setting is unset.
	Plan map[string]string `json:"plan"`
	// Checks contains hashes. A hash is compared only if both fingerprints have it, because a stored one may have
	// fewer.
	Checks map[string]string `json:"checks,omitempty"`
}

// Changes describes the differences between f and a stored fingerprint. unset is the text to show for a missing
// value.
func (f Fingerprint) Changes(stored Fingerprint, unset string) (changes []string) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(stored.Plan)), maps.Keys(f.Plan))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		if stored.Plan[key] != f.Plan[key] {
			changes = append(changes, fmt.Sprintf("%s changed from %s to %s", key, cmp.Or(stored.Plan[key], unset), cmp.Or(f.Plan[key], unset)))
		}
	}
	if changes != nil { // skip the hashes, which changed as a consequence
		return changes
	}
	for _, key := range slices.Sorted(maps.Keys(f.Checks)) {
		if before, ok := stored.Checks[key]; ok && before != f.Checks[key] {
			return []string{key + " has changed"}
		}
	}
	return nil
}

// RestartAdvice returns advice for the user when dir contains the output of a different job. It suggests deletion
// only for a hidden working directory (see Dir), because a finished output may be this job's input.
func RestartAdvice(dir string) string {
	if strings.HasPrefix(filepath.Base(dir), ".") {
		return "remove " + dir + " to start again"
	}
	return "specify a different output path"
}
