package discover

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/resultdir"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file handles the output directories of results.Write.

// isResultFile reports whether f is named like the results of one rank.
func isResultFile(f source.File) bool {
	_, ok := resultdir.CutRank(f.Name[strings.LastIndexByte(f.Name, '/')+1:])
	return ok
}

// containsOnlyResults reports whether all files are named like the results of a rank.
func containsOnlyResults(files []source.File) bool {
	return !slices.ContainsFunc(files, func(f source.File) bool { return !isResultFile(f) })
}

// excludeJobRecords removes the checkpoint and the input's fingerprint of each job whose results are among files.
// They contain no rows. files must be sorted by name.
func excludeJobRecords(files []source.File) []source.File {
	records := map[string]bool{}
	for i := range files {
		if !strings.HasSuffix(files[i].Name, resultdir.Checkpoint) {
			continue
		}
		dir, name := path.Split(files[i].Name)
		if name == resultdir.Checkpoint && filelist.WithPrefix(files, dir+resultdir.RankFile(0)) != nil {
			records[dir+resultdir.Checkpoint], records[dir+resultdir.Input] = true, true
		}
	}
	return filelist.ExcludeNames(files, records)
}

// checkUnfinishedJobs raises a doubt about each selected directory of results whose job has not finished. Listings
// omit the hidden marker, so it is looked up once per directory.
func (s *search) checkUnfinishedJobs(ctx context.Context, selected []source.File) {
	isChecked := map[string]bool{}
	for _, f := range source.Filter(selected, func(f *source.File) bool { return isResultFile(*f) }) {
		dir, _ := path.Split(f.Name)
		if isChecked[dir] {
			continue
		}
		isChecked[dir] = true
		if _, err := source.Sibling(ctx, f, resultdir.Marker); err == nil { // runSearch reports a storage failure
			s.doubt(note.Doubt{
				Cause: fmt.Sprintf("%s: the job that writes these results is unfinished, as the file %s indicates, so rows may be missing",
					cmp.Or(strings.TrimSuffix(dir, "/"), "."), resultdir.Marker),
				Advice: "wait for the job, or run it again",
			})
		}
	}
}
