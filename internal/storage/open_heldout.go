package storage

import (
	"errors"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/heldout"
	"github.com/shardfeed/shardfeed/internal/storage/scan"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file finds and opens the training split of a held-out split, which takes its category codes from there. Package
// heldout compares the column types and matrices of the two splits.

// trainingSplit is a heldout.Training with the means to open it.
type trainingSplit struct {
	heldout.Training
	opts Options // read all columns, without warnings
	// isNewlyFound indicates that v0.12.0 did not find this split.
	isNewlyFound bool
}

// inheritance holds what a held-out split takes from its training split. The zero value changes nothing.
type inheritance struct {
	categories map[string][]string
	types      *heldout.Types  // nil unless the types were compared
	matrix     *heldout.Matrix // nil unless a matrix has automatically selected columns
}

// inheritFromTrainingSplit sets o.inherited if the files that were found at path are a held-out split. It reads nothing
// for other datasets.
func (o *Options) inheritFromTrainingSplit(path string, found *discover.Found, mode openMode) error {
	var uncoded []string
	if mode != forStream { // a stream requires the names
		uncoded = o.uncodedColumns(found)
	}
	hasMatrix := o.readOptions().CatchAllMatrix() != ""
	comparesTypes := heldout.HasComparableTypes(path, found, o.Split)
	if uncoded == nil && !hasMatrix && !comparesTypes {
		return nil
	}
	train, err := findTrainingSplit(path, found, *o)
	defer train.release()
	if err != nil && uncoded != nil {
		return train.ReportUnknownCodes(path, err, o.Warn)
	} else if err != nil && slices.ContainsFunc(found.Files, source.File.IsFromCachedListing) {
		// The server is down. Had there been a training split, its listing would have been cached too.
		fault.WarnIfUnchecked(o.Warn, "the columns of the training split", err)
	} else if err != nil {
		return train.ReportUncompared(path, err, o.Warn)
	}
	if train.Found == nil {
		return nil
	}
	if uncoded != nil {
		if o.inherited.categories, err = train.categories(path, found, *o); err != nil {
			return err
		}
	}
	if !hasMatrix && !comparesTypes {
		return nil
	}
	preview, err := train.Preview(heldout.MaxPreviewFiles, nil)
	if err != nil || preview.Types == nil {
		return train.ReportUncompared(path, err, o.Warn)
	}
	if hasMatrix {
		o.inherited.matrix = heldout.NewMatrix(o.Notes, train.Training, preview, o.readOptions().Selection)
	}
	if !comparesTypes || heldout.SharesFiles(found, train.Found) {
		return nil
	}
	o.inherited.types, err = heldout.CompareTypes(newSplit(path, found, *o), train.Training, preview, heldout.Options{
		Wanted:         o.cacheOptions().FormatOptions(&format.Format{}).Wanted,
		Types:          o.Types,
		Categories:     o.Categories,
		Notes:          o.Notes,
		KeepsTimeUnits: o.Whole && len(o.Matrices) == 0,
		IsStreaming:    mode == forStream,
		IsIndexing:     mode == forIndex,
	})
	return err
}

func newSplit(path string, found *discover.Found, opts Options) heldout.Split {
	return heldout.Split{Path: path, Found: found, Preview: func(maxFiles int, columns []string) (scan.Preview, error) {
		return previewFiles(path, found, opts, maxFiles, columns)
	}}
}

// decodeTypes implements heldout.Training.Decode.
func (t trainingSplit) decodeTypes(columns []string) ([]format.Column, error) {
	t.opts.Columns = columns
	rows, err := openRetyped(t.Path, t.Found, t.opts, t.opts.retypeOptions())
	if err != nil {
		return nil, err
	}
	types, _ := cache.TypesOf(rows)
	return slices.DeleteFunc(slices.Clone(types), func(c format.Column) bool {
		_, isCategorical := t.opts.Categories[c.Name]
		return isCategorical || t.opts.Types[c.Name] != ""
	}), rows.Close()
}

// findTrainingSplit finds the training split of the files that were found at path. The result has no files unless path
// or opts.Split appears to select a held-out split. The error is heldout.ErrNoTraining if it certainly does, but the
// training split is absent. The caller must release the result, even after an error.
func findTrainingSplit(path string, found *discover.Found, opts Options) (train trainingSplit, err error) {
	var paths []string
	var numWholeWords int
	base := opts.forPreview(found)
	switch opts.Split {
	case "train":
	case "", discover.EveryFile:
		paths, numWholeWords, train.IsCertain = discover.TrainingPaths(path)
		train.IsLikely = train.IsCertain || discover.LooksHeldOut(path)
		base.Snapshot = nil
	default:
		train.IsCertain, train.IsLikely = true, true
		base.Split = "train"
		if found.Index == nil { // an index contains one split
			paths = []string{path}
		}
	}
	for i, other := range paths {
		if disk.IsPipe(other) {
			continue
		}
		train.Path, train.opts = other, base
		train.isNewlyFound = opts.Split == discover.EveryFile || other != path && i >= numWholeWords
		files, err := findDespiteDoubts(other, &train.opts)
		if err == nil {
			train.Split = newSplit(other, files, train.opts)
			train.Decode = train.decodeTypes
			return train, nil
		} else if fault.IsStorageFailure(err) || other != path && heldout.IsNonEmptyFile(other) {
			return train, err
		}
		train.release()
	}
	if train.IsCertain {
		return train, heldout.ErrNoTraining
	}
	return train, nil
}

// release frees the resources that reading the split has acquired.
func (t *trainingSplit) release() {
	if t.Path != "" {
		source.Release(t.opts.Context)
		t.Path = ""
	}
}

// forPreview returns options that read all columns of files like found, under the same names and without warnings.
func (o Options) forPreview(found *discover.Found) Options {
	if o.hasUntrimmedColumnName() {
		o.CSV = o.CacheOptionsFor(found).Format.CSV
	}
	o.Warn, o.Skipped, o.Unread = func(string) {}, nil, nil
	o.Columns, o.Matrices = nil, nil
	o.Fill, o.FillText, o.Pad, o.MaxLength = nil, nil, nil, 0
	o.Nulls, o.Checksums = true, false
	o.inherited = inheritance{}
	return o
}

// findDespiteDoubts is like findFiles, but accepts the files despite any doubt about their choice. A user who has trained
// on them has chosen exactly those files, and needs their codes.
func findDespiteDoubts(path string, opts *Options) (*discover.Found, error) {
	found, err := findFiles(path, opts)
	if !errors.Is(err, format.ErrDoubt) {
		return found, err
	}
	lenient := opts.DiscoverOptions()
	lenient.Verifying = true
	if found, err = discover.Find(opts.Context, path, lenient); err == nil {
		found.Choice.EveryFile = true
	}
	return found, err
}

// previewFiles implements heldout.Split.Preview. The result does not depend on which rows are cached.
func previewFiles(path string, found *discover.Found, opts Options, maxFiles int, columns []string) (scan.Preview, error) {
	opts = opts.forPreview(found).WithDefaults()
	opts.Columns, opts.Types, opts.Categories, opts.Whole = columns, nil, nil, false
	read := func() (scan.Preview, error) {
		stream, err := openScanStream(redact.Path(path), found, opts, scan.Config{NoHead: true})
		if err != nil {
			return scan.Preview{}, err
		}
		defer stream.Close()
		return stream.Preview(maxFiles, columns != nil)
	}
	if found.Index != nil || found.Format == nil || !found.IsRemote() {
		return read()
	}
	f := found.Format
	key, _ := stablejson.Marshal([]any{ // cannot fail: an index stores the same options
		"preview", maxFiles, columns, f.Name, f.Version, f.ChecksVersion, opts.SkipBad, opts.CacheOptionsFor(found).Format,
	})
	return scan.CachedPreview(opts.Context, string(key), found.Files, read)
}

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
	inherited, err := readCategories(t.Path, t.Found, open, opts)
	if err != nil && !fault.IsStorageFailure(err) {
		inherited, err = t.readSharedCategories(open, opts, err)
	}
	if err != nil {
		return nil, t.ReportUnknownCodes(path, err, opts.Warn)
	}
	opts.Notes.Correct(open.corrections()...) // other training rows may mean other codes
	if t.isNewlyFound {
		noteChangedCodes(path, found, inherited, open.Columns, opts)
	}
	return inherited, nil
}

// readSharedCategories is like readCategories, but ignores the columns that the training split lacks. It returns cause,
// the error of readCategories, if no column is known to be missing.
func (t trainingSplit) readSharedCategories(open, opts Options, cause error) (map[string][]string, error) {
	preview, err := t.Preview(heldout.MaxPreviewFiles, nil) // after an error, cause is returned
	missing := heldout.MissingColumns(slices.AppendSeq(slices.Clone(open.Columns), maps.Keys(opts.Types)), preview)
	if err != nil || preview.Types == nil || len(missing) == 0 {
		return nil, cause
	}
	open.Columns = slices.DeleteFunc(slices.Clone(open.Columns), func(name string) bool { return slices.Contains(missing, name) })
	if len(open.Columns) == 0 {
		return nil, nil
	}
	opts.Types, opts.Categories = maps.Clone(opts.Types), maps.Clone(opts.Categories)
	for _, name := range missing {
		delete(opts.Types, name)
		delete(opts.Categories, name)
	}
	open.Types, open.Categories = opts.Types, opts.Categories
	return readCategories(t.Path, t.Found, open, opts)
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

// noteChangedCodes records a correction if the dataset at path, whose columns v0.12.0 coded on its own, gets other codes
// from inherited.
func noteChangedCodes(path string, found *discover.Found, inherited map[string][]string, columns []string, opts Options) {
	open := opts.forPreview(found).WithDefaults()
	open.Columns = columns
	own, _ := readCategories(path, found, open, opts) // opening the dataset itself reports the error
	for column, names := range own {
		training := inherited[column]
		if n := min(len(names), len(training)); !slices.Equal(names[:n], training[:n]) {
			opts.Notes.Correct(correction.TrainingCodes)
			return
		}
	}
}

// compareMatrixWithTraining checks the automatically selected columns of t's matrix against the training split, and
// adds their order to t's version. types lists the columns in their stored order.
func (t *Table) compareMatrixWithTraining(path string, opts Options, types []format.Column) error {
	name := opts.readOptions().CatchAllMatrix()
	members := t.traits.Members[name]
	t.version += opts.inherited.matrix.VersionSuffix(members, types)
	return opts.inherited.matrix.Check(path, name, members, opts.Warn)
}
