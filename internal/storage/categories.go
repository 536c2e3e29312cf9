package storage

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// uncodedColumns returns the categorical columns whose names neither o nor an index lists.
func (o Options) uncodedColumns(found *discover.Found) (columns []string) {
	for column, names := range o.retypeOptionsFor(found).Categories {
		if len(names) == 0 {
			columns = append(columns, column)
		}
	}
	return columns
}

// categories returns the category names of the training split, so that the held-out split at path uses the same codes.
func (t trainingSplit) categories(path string, found *discover.Found, opts Options) (map[string][]string, error) {
	isHeldOutArrays := len(found.ArraySplits) == 1 && found.ArraySplits[0] != "train"
	if uncoded := opts.uncodedColumns(found); isHeldOutArrays && len(uncoded) > 0 {
		return nil, fault.Optionf("shards: %s: column %q cannot take its category codes from the training split, whose arrays have other names; "+
			"list the category names in Options.Categories", redact.Path(path), slices.Min(uncoded))
	}
	open := t.opts
	open.Columns = slices.Sorted(maps.Keys(opts.retypeOptionsFor(found).Categories))
	inherited, err := readCategories(t.path, t.found, open, opts)
	if err != nil && !fault.IsStorageFailure(err) {
		inherited, err = t.readSharedCategories(open, opts, err)
	}
	if err != nil {
		return nil, t.reportUnknownCodes(path, err, opts)
	}
	for _, reason := range open.corrections() { // other training rows may mean other codes
		format.NoteCorrection(opts.Context, reason)
	}
	if t.isNewlyFound {
		noteChangedCodes(path, found, inherited, open.Columns, opts)
	}
	return inherited, nil
}

// readSharedCategories is like readCategories, but ignores the columns that the training split lacks. It returns cause,
// the error of readCategories, if no column is known to be missing.
func (t trainingSplit) readSharedCategories(open, opts Options, cause error) (map[string][]string, error) {
	preview, err := previewFiles(t.path, t.found, t.opts, maxPreviewFiles, nil) // after an error, cause is returned
	missing := namesNotIn(slices.AppendSeq(slices.Clone(open.Columns), maps.Keys(opts.Types)), columnNames(preview.Types))
	if err != nil || preview.Types == nil || len(missing) == 0 {
		return nil, cause
	}
	if open.Columns = namesNotIn(open.Columns, missing); len(open.Columns) == 0 {
		return nil, nil
	}
	opts.Types, opts.Categories = maps.Clone(opts.Types), maps.Clone(opts.Categories)
	for _, name := range missing {
		delete(opts.Types, name)
		delete(opts.Categories, name)
	}
	open.Types, open.Categories = opts.Types, opts.Categories
	return readCategories(t.path, t.found, open, opts)
}

// reportUnknownCodes returns the error for the held-out split at path if cause has prevented reading the categories of
// its training split. It only warns if that split is absent, or if path may not be a held-out split at all.
func (t trainingSplit) reportUnknownCodes(path string, cause error, opts Options) error {
	isGuess := !t.isLikely || !t.isCertain && t.found == nil && !isNonEmptyFile(t.path)
	if isGuess || errors.Is(cause, errNoTrainingSplit) {
		opts.Warn(fmt.Sprintf("%s: category codes may differ between splits: %v; "+
			"specify the category names explicitly (see docs/formats/columns.md)", redact.Path(path), cause))
		return nil
	}
	return fault.Optionf("shards: %s: the category codes come from the training split, which cannot be read: %w; "+
		"repair the training split, or list the category names in Options.Categories", redact.Path(path), cause)
}

// readCategories returns the category names of the files that were found at path. They are opened with the options
// open, and have the categorical columns of opts.
func readCategories(path string, found *discover.Found, open, opts Options) (map[string][]string, error) {
	rows, err := openRetyped(path, found, open, opts.retypeOptions())
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	return cache.Categories(rows), nil
}
