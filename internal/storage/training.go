package storage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/scan"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file finds the training split of a held-out split, which takes its category codes (categories.go), its column
// types (training_types.go) and the order of its matrix columns (matrices.go) from there.

// maxPreviewFiles is the number of files whose schemas or first rows stand for a split.
const maxPreviewFiles = 16

// trainingSplit is the training split of a held-out split.
type trainingSplit struct {
	path  string
	found *discover.Found
	opts  Options // read all columns, without warnings

	isCertain bool // whether the dataset is a held-out split beyond doubt, unlike test_scores.csv
	// isLikely indicates that a keyword begins a word of the dataset's path, as in testset.csv but not in latest.csv.
	isLikely bool
	// isNewlyFound indicates that v0.12.0 did not find this split.
	isNewlyFound bool
}

// inheritance holds what a held-out split takes from its training split. The zero value changes nothing.
type inheritance struct {
	categories map[string][]string
	widenings  format.Widenings
	types      *typeComparison // nil unless the types were compared
	matrix     *trainingMatrix // nil unless a matrix has automatically selected columns
}

var errNoTrainingSplit = errors.New("the dataset has no training split")

// inheritFromTrainingSplit sets o.inherited if the files that were found at path are a held-out split. It reads nothing
// for other datasets.
func (o *Options) inheritFromTrainingSplit(path string, found *discover.Found, mode openMode) error {
	var uncoded []string
	if mode != forStream { // a stream requires the names
		uncoded = o.uncodedColumns(found)
	}
	hasMatrix := o.readOptions().CatchAllMatrix() != ""
	comparesTypes := hasComparableTypes(path, found, o.Split)
	if uncoded == nil && !hasMatrix && !comparesTypes {
		return nil
	}
	train, err := findTrainingSplit(path, found, *o)
	defer train.release()
	if err != nil && uncoded != nil {
		return train.reportUnknownCodes(path, err, *o)
	} else if err != nil && slices.ContainsFunc(found.Files, source.File.IsFromCachedListing) {
		// The server is down. Had there been a training split, its listing would have been cached too.
		fault.WarnIfUnchecked(o.Warn, "the columns of the training split", err)
	} else if err != nil {
		return train.reportUncompared(path, err, o.Warn)
	}
	if train.found == nil {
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
	preview, err := previewFiles(train.path, train.found, train.opts, maxPreviewFiles, nil)
	if err != nil || preview.Types == nil {
		return train.reportUncompared(path, err, o.Warn)
	}
	if hasMatrix {
		o.inherited.matrix = newTrainingMatrix(train, preview, *o)
	}
	if comparesTypes && !sharesFiles(found, train.found) {
		return o.inheritTypes(path, found, train, preview, mode)
	}
	return nil
}

// reportUncompared returns an error if cause, which has prevented comparing the held-out split at path with t, is a storage
// failure, because the values would then differ from those of other runs. It only warns if access is denied, or if path may
// not be a held-out split at all. Invalid data is reported when its split is read.
func (t trainingSplit) reportUncompared(path string, cause error, warn func(string)) error {
	if t.isLikely && fault.IsStorageFailure(cause) && !errors.Is(cause, fs.ErrPermission) {
		return fmt.Errorf("shards: %s: cannot compare the columns with those of the training split: %w", redact.Path(path), cause)
	}
	fault.WarnIfUnchecked(warn, "the columns of the training split", cause)
	return nil
}

// findTrainingSplit finds the training split of the files that were found at path. The result has no files unless path
// or opts.Split appears to select a held-out split. The error is errNoTrainingSplit if it certainly does, but the
// training split is absent. The caller must release the result, even after an error.
func findTrainingSplit(path string, found *discover.Found, opts Options) (train trainingSplit, err error) {
	var paths []string
	var numWholeWords int
	base := opts.forPreview(found)
	switch opts.Split {
	case "train":
	case "", discover.EveryFile:
		paths, numWholeWords, train.isCertain = discover.TrainingPaths(path)
		train.isLikely = train.isCertain || discover.LooksHeldOut(path)
		base.Snapshot = nil
	default:
		train.isCertain, train.isLikely = true, true
		base.Split = "train"
		if found.Index == nil { // an index contains one split
			paths = []string{path}
		}
	}
	for i, other := range paths {
		if isPipe(other) {
			continue
		}
		train.path, train.opts = other, base
		train.isNewlyFound = opts.Split == discover.EveryFile || other != path && i >= numWholeWords
		files, err := findDespiteDoubts(other, &train.opts)
		if err == nil {
			train.found = files
			return train, nil
		} else if fault.IsStorageFailure(err) || other != path && isNonEmptyFile(other) {
			return train, err
		}
		train.release()
	}
	if train.isCertain {
		return train, errNoTrainingSplit
	}
	return train, nil
}

func isNonEmptyFile(path string) bool {
	info, err := os.Stat(path) // discovery has already reported a storage failure
	return err == nil && info.Mode().IsRegular() && info.Size() > 0
}

// release frees the resources that reading the split has acquired.
func (t *trainingSplit) release() {
	if t.path != "" {
		source.Release(t.opts.Context)
		t.path = ""
	}
}

// forPreview returns options that read all columns of files like found, under the same names and without warnings.
func (o Options) forPreview(found *discover.Found) Options {
	if o.hasUntrimmedColumnName() {
		o.CSV = o.cacheOptionsFor(found).Format.CSV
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
	lenient := opts.discoverOptions()
	lenient.Verifying = true
	if found, err = discover.Find(opts.Context, path, lenient); err == nil {
		found.Choice.EveryFile = true
	}
	return found, err
}

// previewFiles looks at up to maxFiles of the files that were found at path, regardless of which rows are cached. If
// columns is not nil, it reads the first values of those columns even from files that have a schema.
func previewFiles(path string, found *discover.Found, opts Options, maxFiles int, columns []string) (scan.Preview, error) {
	opts = opts.forPreview(found).withDefaults()
	opts.Columns, opts.Types, opts.Categories, opts.Whole = columns, nil, nil, false
	read := func() (scan.Preview, error) {
		stream, err := openScanStream(redact.Path(path), found, opts, scan.Config{NoHead: true})
		if err != nil {
			return scan.Preview{}, err
		}
		defer stream.Close()
		return stream.Preview(maxFiles, columns != nil)
	}
	if found.Index != nil || found.Format == nil || !isRemote(found) {
		return read()
	}
	f := found.Format
	key, _ := stablejson.Marshal([]any{ // cannot fail: an index stores the same options
		"preview", maxFiles, columns, f.Name, f.Version, f.ChecksVersion, opts.SkipBad, opts.cacheOptionsFor(found).Format,
	})
	return cachedPreview(opts.Context, string(key), found.Files, read)
}

// storedPreview is the form in which a preview is cached.
type storedPreview struct {
	scan.Preview
	Types []format.Stored
}

var errUncacheable = errors.New("the preview omits a file that may be readable later")

// cachedPreview calls read only once for each key and version of the remote files, so that a held-out split keeps its
// types while the server is down.
func cachedPreview(ctx context.Context, key string, files []source.File, read func() (scan.Preview, error)) (preview scan.Preview, err error) {
	text, err := source.CachedForFiles(ctx, key, files, func() (_ []byte, err error) {
		if preview, err = read(); err != nil || preview.HasFailedUnit {
			return nil, cmp.Or(err, errUncacheable)
		}
		return stablejson.Marshal(storedPreview{preview, format.ToStored(preview.Types)})
	})
	if errors.Is(err, errUncacheable) {
		return preview, nil
	} else if err != nil {
		return preview, err
	}
	var stored storedPreview
	err = json.Unmarshal(text, &stored)
	stored.Preview.Types = format.FromStored(stored.Types)
	return stored.Preview, err
}

// hasComparableTypes reports whether the files that were found at path may be a held-out split of a table whose types
// can differ between splits. An index keeps the types that it was built with.
func hasComparableTypes(path string, found *discover.Found, split string) bool {
	if found.Index != nil || !cmp.Or(found.Format, arrow.Format).IsTable() {
		return false
	} else if split == "" || split == discover.EveryFile {
		return discover.LooksHeldOut(path) && !isPipe(path)
	}
	return split != "all" && !splitname.Has(split, "train")
}

// sharesFiles reports whether a file of train is also among the files of found.
func sharesFiles(found, train *discover.Found) bool {
	names := map[string]bool{}
	for _, f := range found.Files {
		names[f.Name] = true
	}
	return slices.ContainsFunc(train.Files, func(f source.File) bool { return names[f.Name] })
}

// isSameTable reports whether a split with the columns names belongs to a training split with the columns trained. A
// path alone, such as test_scores.csv next to train_scores.csv, is too weak a reason for an error.
func (t trainingSplit) isSameTable(names, trained []string) bool {
	numShared := len(names) - len(namesNotIn(names, trained))
	return t.isCertain || t.isLikely && 2*numShared >= max(len(names), len(trained))
}

func columnNames(types []format.Column) (names []string) {
	for _, c := range types {
		names = append(names, c.Name)
	}
	return names
}
