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
	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/source"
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

// checkDatabricks verifies that each of t's data files was committed by its job, and not removed by a later one.
func checkDatabricks(ctx context.Context, t *Table) error {
	dataByDir := filelist.ByDir(source.Filter(t.data, func(f *source.File) bool { return databricksData().MatchString(path.Base(f.Name)) }), dirOf)
	dirs := slices.Sorted(maps.Keys(dataByDir))
	markersByDir := filelist.ByDir(listMarkers(ctx, t.dir, dirs), dirOf)
	staleByDir := make([][]string, len(dirs))
	err := parallel.For(ctx, len(dirs), parallel.Requests, func(ctx context.Context, i int) (err error) {
		staleByDir[i], err = findStaleFiles(ctx, dataByDir[dirs[i]], markersByDir[dirs[i]])
		return err
	})
	stale := slices.Concat(staleByDir...)
	if err != nil || len(stale) == 0 {
		return err
	}
	for i, name := range stale {
		stale[i] = name[len(t.dir):]
	}
	return fmt.Errorf("the %s and %s files show that some files are uncommitted or were deleted (%s)", startedPrefix, committedPrefix, listNames(stale))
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

// findStaleFiles returns the names of the data files that do not count, according to the markers in their directory.
func findStaleFiles(ctx context.Context, data, markers []source.File) (stale []string, err error) {
	hasMarker := map[string]bool{}
	var commits []source.File
	for _, f := range markers {
		name := path.Base(f.Name)
		hasMarker[name] = true
		if strings.HasPrefix(name, committedPrefix) {
			commits = append(commits, f)
		}
	}
	jobOf := func(f source.File) string { return databricksData().FindStringSubmatch(path.Base(f.Name))[1] }
	if len(data) == 1 && len(commits) == 1 && hasMarker[committedPrefix+jobOf(data[0])] {
		return nil, nil // the commit lists the only file, so reading it would just cost a request for each file
	}
	isAdded, isRemoved, err := readCommits(ctx, commits)
	if err != nil {
		return nil, err
	}
	for _, f := range data {
		name := path.Base(f.Name)
		isTracked := hasMarker[startedPrefix+jobOf(f)] || hasMarker[committedPrefix+jobOf(f)]
		if isRemoved[name] || isTracked && !isAdded[name] {
			stale = append(stale, f.Name)
		}
	}
	return stale, nil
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
