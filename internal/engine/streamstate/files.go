package streamstate

import (
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file compares the files of a resumed stream with those that its run began with. The names and sizes of the
// files determine how they are divided among the stream's lanes (parallel readers). That division must not change, so
// the stream is given its original file list, even if files have since been removed or replaced.
//
// A replaced file is recognized by its size, and Source.Resized remembers two sizes for it. If a file of 100 bytes is
// replaced by one of 120, its original size is 100, its last seen size becomes 120, and the resume reports a change.
// Later resumes report another only if the size is no longer 120. The stream is always told that the size is 100.

// originalFiles reconstructs the file list that source had when the run began, given its current files and its
// checkpoint entry. It records size changes in r.Changes and saved.Resized. It returns an error if files were added, or
// if more are missing than Options.SkipBad allows.
func (r *ResumedRun) originalFiles(source view.Source, saved *Source, current []storage.StreamFile) ([]storage.StreamFile, error) {
	// saved.Digest describes the original files. Undo the replacements that are already known, so that comparing
	// with it finds only new ones.
	diff := saved.Digest.compare(withOriginalSizes(current, saved.Resized))
	if err := r.checkFileList(source, diff); err != nil {
		return nil, err
	}
	resized := map[string]fileSizes{}
	maps.Copy(resized, saved.Resized)
	for _, f := range diff.resized {
		// So far, the file has been seen only with its original size. recordSizeChanges records the new one.
		resized[f.name] = fileSizes{originalSize: f.oldSize, lastSeenSize: f.oldSize}
	}
	r.recordSizeChanges(source, resized, current)
	saved.Resized = resized
	existing := withOriginalSizes(current, resized)
	return diff.restoreRemoved(existing), nil // puts the missing files back into the list
}

// withOriginalSizes returns a copy of files in which the resized ones have their original sizes.
func withOriginalSizes(files []storage.StreamFile, resized map[string]fileSizes) []storage.StreamFile {
	files = slices.Clone(files)
	for i, f := range files {
		if sizes, ok := resized[f.Name]; ok {
			files[i].Bytes = sizes[originalSize] // fileSizes is an array with named indexes
		}
	}
	return files
}

// checkFileList returns an error if diff shows that files were added to source, or that more are missing than
// Options.SkipBad allows. If the number of missing files is within that limit, it records a warning.
func (r *ResumedRun) checkFileList(source view.Source, diff fileListDiff) error {
	if len(diff.unsupported) > 0 { // files were added, or there are too many changes to identify
		return fault.Optionf("the file list of %s has changed: %v; restore the original files, "+
			"or select only those files with a glob pattern. To read new files as well, "+
			"add them to a mixture as a separate source and set Config.AllowChanges", source.Label(), diff)
	}
	if len(diff.removed) > source.Stream().Options.SkipBad {
		return fault.Optionf("the file list of %s has changed: %v; restore the missing files, "+
			"or set Options.SkipBad to %d or more to resume without them", source.Label(), diff, len(diff.removed))
	}
	if len(diff.removed) > 0 {
		r.Warnings.Inexact = append(r.Warnings.Inexact, fmt.Sprintf("resuming %s without some of its files: %v. "+
			"If a missing file was being read when the state was saved, or the stream must be replayed from the start, "+
			"some rows of other files may be repeated or skipped", source.Label(), fileListDiff{removed: diff.removed}))
	}
	return nil
}

// recordSizeChanges appends a message to r.Changes for each file whose size has changed since the last resume. resized
// holds the previous sizes of the files to check, and is updated from current.
func (r *ResumedRun) recordSizeChanges(source view.Source, resized map[string]fileSizes, current []storage.StreamFile) {
	for _, f := range current {
		sizes, ok := resized[f.Name]
		if !ok || f.Bytes == sizes[lastSeenSize] {
			continue
		}
		change := resizedFile{name: f.Name, oldSize: sizes[lastSeenSize], newSize: f.Bytes}
		r.Changes = append(r.Changes, fmt.Sprintf("in %s, %v", source.Label(), change))
		resized[f.Name] = fileSizes{originalSize: sizes[originalSize], lastSeenSize: f.Bytes}
	}
}
