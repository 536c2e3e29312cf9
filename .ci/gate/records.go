package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A snapshot maps each path in the repository to the state of that file. It excludes files that git ignores.
type snapshot map[string]fileState

type fileState struct {
	hash    string // hash of the file's mode and contents
	modTime time.Time
}

// A filter selects files by their paths.
type filter func(path string) bool

func takeSnapshot() (snapshot, error) {
	paths, err := commandOutput("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	files := snapshot{}
	for path := range strings.SplitSeq(paths, "\x00") {
		info, err := os.Stat(path)
		if err != nil || info.IsDir() {
			continue // a deleted file or a nested repository
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		files[path] = fileState{hash(info.Mode().String(), string(text)), info.ModTime()}
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("it lists none")
	}
	return files, nil
}

// paths returns the sorted paths of the files that match the filter.
func (t snapshot) paths(match filter) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t)), func(path string) bool { return !match(path) })
}

// hash returns a hash of the names and contents of the files that match the filter.
func (t snapshot) hash(match filter) string {
	var texts []string
	for _, path := range t.paths(match) {
		texts = append(texts, path, t[path].hash)
	}
	return hash(texts...)
}

// isUnmodified reports whether the files that match the filter have the same contents and modification times in t and
// in the later snapshot. An edit therefore counts as a modification even if it was undone.
func (t snapshot) isUnmodified(later snapshot, match filter) bool {
	for _, path := range t.paths(match) {
		if !t[path].modTime.Equal(later[path].modTime) {
			return false
		}
	}
	return t.hash(match) == later.hash(match)
}

func hash(texts ...string) string {
	sum := sha256.New()
	for _, text := range texts {
		fmt.Fprintf(sum, "%d %s", len(text), text)
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// A record refers to a cache file whose presence shows that a CI step, or one package within it, has passed with
// specific inputs. The zero value disables caching: loading it fails, and saving it does nothing.
type record struct {
	job    *job
	inputs filter
	path   string
}

// record returns the cache record for this job, keyed by its command, the machine, and the contents of the input
// files at startup. pkg selects the record of a single package, and is empty for the whole step.
func (j *job) record(pkg string, inputs filter) record {
	g := j.gate
	if inputs == nil || g.files == nil {
		return record{}
	}
	return record{j, inputs, filepath.Join(g.recordDir, hash(j.command, pkg, j.machineHash, g.files.hash(inputs)))}
}

// load returns the notes stored in the cache record. ok is true if the record is valid, so that the step need not run
// again. It is always false in CI.
func (r record) load() (n notes, ok bool) {
	if r.job == nil || r.job.gate.isCI {
		return notes{}, false
	}
	text, err := os.ReadFile(r.path)
	if err != nil || json.Unmarshal(text, &n) != nil {
		return notes{}, false
	}
	return n, true
}

// remove deletes the cache record. It is called before a step runs, so that a failure in CI does not leave an earlier
// success cached.
func (r record) remove() {
	if r.job != nil {
		os.Remove(r.path)
	}
}

// save writes the cache record with notes n. It does nothing if an input file or the machine has changed during the
// run, because the step may have seen either version.
func (r record) save(n notes) {
	if r.job == nil {
		return
	}
	j := r.job
	if j.filesAfter == nil {
		j.filesAfter, _ = takeSnapshot() // on error, the snapshot is empty, which counts as a change
		j.machineHashAfter = j.gate.fingerprintMachine()
	}
	if j.machineHash != j.machineHashAfter || !j.gate.files.isUnmodified(j.filesAfter, r.inputs) {
		return
	}
	text, err := json.Marshal(n)
	if err == nil {
		err = os.WriteFile(r.path, text, 0o666)
	}
	if err != nil {
		j.gate.printf("%s will run again next time: %v", j.name, err)
	}
}

// removeOldRecords deletes cached step results that are more than a week old.
func (g *gate) removeOldRecords() {
	entries, _ := os.ReadDir(g.recordDir)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > 7*24*time.Hour {
			os.Remove(filepath.Join(g.recordDir, entry.Name()))
		}
	}
}
