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

// A tree has the files of the clone that git doesn't ignore, by their paths.
type tree map[string]file

type file struct {
	content  string // a hash of the mode and the bytes
	modified time.Time
}

// A filter selects files by their paths.
type filter func(path string) bool

func readTree() (tree, error) {
	paths, err := output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	files := tree{}
	for path := range strings.SplitSeq(paths, "\x00") {
		info, err := os.Stat(path)
		if err != nil || info.IsDir() {
			continue // it was deleted, or is another repository
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		files[path] = file{hash(info.Mode().String(), string(text)), info.ModTime()}
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("it lists none")
	}
	return files, nil
}

// paths returns the selected paths in order.
func (t tree) paths(selected filter) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t)), func(path string) bool { return !selected(path) })
}

// hash returns a hash of the names and contents of the selected files.
func (t tree) hash(selected filter) string {
	var texts []string
	for _, path := range t.paths(selected) {
		texts = append(texts, path, t[path].content)
	}
	return hash(texts...)
}

// untouched reports whether the selected files are the same in a later tree. An edit counts even if it was undone.
func (t tree) untouched(later tree, selected filter) bool {
	for _, path := range t.paths(selected) {
		if !t[path].modified.Equal(later[path].modified) {
			return false
		}
	}
	return t.hash(selected) == later.hash(selected)
}

func hash(texts ...string) string {
	sum := sha256.New()
	for _, text := range texts {
		fmt.Fprintf(sum, "%d %s", len(text), text)
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// A record says that a step, or a part of one, has passed with certain inputs. The zero record is never found or saved.
type record struct {
	job    *job
	inputs filter
	path   string
}

// record returns the record for the inputs as they were when the gate started. The part of a whole step is "".
func (j *job) record(part string, inputs filter) record {
	g := j.gate
	if inputs == nil || g.files == nil {
		return record{}
	}
	return record{j, inputs, filepath.Join(g.records, hash(j.command, part, j.machine, g.files.hash(inputs)))}
}

// load returns the notes of the record, and whether it may stand for a run.
func (r record) load() (n notes, ok bool) {
	if r.job == nil || r.job.gate.ci {
		return notes{}, false
	}
	text, err := os.ReadFile(r.path)
	if err != nil || json.Unmarshal(text, &n) != nil {
		return notes{}, false
	}
	return n, true
}

// remove deletes the record before a run, so that a failure in CI leaves none.
func (r record) remove() {
	if r.job != nil {
		os.Remove(r.path)
	}
}

// save writes the record, unless an input has changed since the gate started: the run may have seen either version.
func (r record) save(n notes) {
	if r.job == nil {
		return
	}
	j := r.job
	if j.filesAfter == nil {
		j.filesAfter, _ = readTree() // after an error it is empty, and so differs
		j.machineAfter = j.gate.machine()
	}
	if j.machine != j.machineAfter || !j.gate.files.untouched(j.filesAfter, r.inputs) {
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

// removeOldRecords deletes the records of more than a week ago.
func (g *gate) removeOldRecords() {
	entries, _ := os.ReadDir(g.records)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > 7*24*time.Hour {
			os.Remove(filepath.Join(g.records, entry.Name()))
		}
	}
}
