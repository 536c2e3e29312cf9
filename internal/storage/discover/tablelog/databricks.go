package tablelog

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// A Databricks job writes the marker _started_ID to each directory before its data files, whose names contain the
// same ID. When the job succeeds, it writes _committed_ID, which lists the files that it has added and removed there.
// A file without markers counts, because the markers are deleted after some time.

var databricksData = lazy.Regexp(`^part-\d+-tid-(\d+)-`)

const (
	startedPrefix   = "_started_"
	committedPrefix = "_committed_"
	markerPattern   = "_[cs][ot]*" // a glob pattern that matches both
)

// filterDatabricks returns the data files that their job has not committed, or that a later job has removed.
func filterDatabricks(ctx context.Context, t *Table) (outdated []string, err error) {
	t.data = source.Filter(t.data, func(f *source.File) bool { return jobOf(f.Name) != "" })
	dataByDir := filelist.ByDir(t.data, dirOf)
	dirs := slices.Sorted(maps.Keys(dataByDir))
	t.log = listMarkers(ctx, t.dir, dirs)
	markersByDir := filelist.ByDir(t.log, dirOf)
	outdatedByDir, missingByDir := make([][]string, len(dirs)), make([][]string, len(dirs))
	err = parallel.For(ctx, len(dirs), parallel.Requests, func(ctx context.Context, i int) (err error) {
		outdatedByDir[i], missingByDir[i], err = applyMarkers(ctx, dataByDir[dirs[i]], markersByDir[dirs[i]])
		return err
	})
	for _, name := range slices.Concat(missingByDir...) {
		t.missing = append(t.missing, strings.TrimPrefix(name, t.dir))
	}
	return slices.Concat(outdatedByDir...), err
}

// jobOf returns the ID of the job that wrote the named file, or "" if it is not a data file.
func jobOf(name string) string {
	if m := databricksData().FindStringSubmatch(path.Base(name)); m != nil {
		return m[1]
	}
	return ""
}

func dirOf(f source.File) string {
	dir, _ := path.Split(f.Name)
	return dir
}

// literalPattern turns a directory's name into a glob pattern that matches it.
var literalPattern = strings.NewReplacer("[", "[[]", "*", "[*]", "?", "[?]", "{", "?", `\`, "?")

// listMarkers returns the marker files in dirs, which are under root. Listings omit these hidden files.
func listMarkers(ctx context.Context, root string, dirs []string) (markers []source.File) {
	patterns := make([]string, len(dirs))
	for i, dir := range dirs {
		patterns[i] = literalPattern.Replace(dir) + markerPattern
	}
	if source.IsRemote(root) && len(dirs) > maxRemoteLookups { // one listing of all partitions takes fewer requests
		patterns = []string{literalPattern.Replace(root) + "**/" + markerPattern}
	}
	for _, pattern := range patterns {
		found, _ := source.List(ctx, pattern) // a copy of the data may have no markers
		markers = append(markers, found...)
	}
	return markers
}

// applyMarkers returns the names of the data files that do not count, according to the markers in their directory,
// and the names of the files that count but are absent. A job whose files are all gone was removed on purpose.
func applyMarkers(ctx context.Context, data, markers []source.File) (outdated, missing []string, err error) {
	hasMarker := map[string]bool{}
	var commits []source.File
	for _, f := range markers {
		name := path.Base(f.Name)
		hasMarker[name] = true
		if strings.HasPrefix(name, committedPrefix) {
			commits = append(commits, f)
		}
	}
	if len(data) == 1 && len(commits) == 1 && hasMarker[committedPrefix+jobOf(data[0].Name)] {
		return nil, nil, nil // the commit lists the only file, so reading it would just cost a request for each file
	}
	isAdded, isRemoved, err := readCommits(ctx, commits)
	if err != nil {
		return nil, nil, err
	}
	hasLiveFile := map[string]bool{}
	for _, f := range data {
		name, job := path.Base(f.Name), jobOf(f.Name)
		isTracked := hasMarker[startedPrefix+job] || hasMarker[committedPrefix+job]
		if isRemoved[name] || isTracked && !isAdded[name] {
			outdated = append(outdated, f.Name)
		} else {
			hasLiveFile[job] = true
		}
		delete(isAdded, name)
	}
	for name := range isAdded {
		if !isRemoved[name] && hasLiveFile[jobOf(name)] {
			missing = append(missing, dirOf(data[0])+name)
		}
	}
	return outdated, missing, nil
}

// readCommits returns the names of the files that the commit markers have added and removed.
func readCommits(ctx context.Context, markers []source.File) (isAdded, isRemoved map[string]bool, err error) {
	commits := make([]struct{ Added, Removed []string }, len(markers))
	err = parallel.For(ctx, len(markers), parallel.Requests, func(ctx context.Context, i int) error {
		text, err := filelist.ReadSmall(ctx, markers[i])
		if err == nil && len(text) > 0 { // the marker is empty until the job has committed
			err = json.Unmarshal(text, &commits[i])
		}
		if err != nil {
			return fmt.Errorf("%s: %w", markers[i].Name, err)
		}
		return nil
	})
	isAdded, isRemoved = map[string]bool{}, map[string]bool{}
	for _, commit := range commits {
		for _, name := range commit.Added {
			isAdded[name] = true
		}
		for _, name := range commit.Removed {
			isRemoved[name] = true
		}
	}
	return isAdded, isRemoved, err
}
