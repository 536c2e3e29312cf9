// Package heldout contains the rules by which a validation or test split agrees with its training split. A held-out
// split takes its column types (types.go) and the order of its matrix columns (matrix.go) from there. Package storage
// finds and opens both splits, and passes on the category codes.
package heldout

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/scan"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// MaxPreviewFiles is the number of files whose schemas or first rows stand for a split.
const MaxPreviewFiles = 16

// ErrNoTraining indicates that a dataset is certainly a held-out split, but its training split is absent.
var ErrNoTraining = errors.New("the dataset has no training split")

// Split is a split whose files have been found.
type Split struct {
	Path  string
	Found *discover.Found
	// Preview looks at up to maxFiles files. If columns is not nil, it reads the first values of those columns even
	// from files that have a schema.
	Preview func(maxFiles int, columns []string) (scan.Preview, error)
}

// Training is the training split of a held-out split. Its Found is nil if there is none.
type Training struct {
	Split
	// Decode opens the given columns, or all if columns is nil, and returns the types of those that no option converts.
	Decode func(columns []string) ([]format.Column, error)

	IsCertain bool // whether the dataset is a held-out split beyond doubt, unlike test_scores.csv
	// IsLikely indicates that a keyword begins a word of the dataset's path, as in testset.csv but not in latest.csv.
	IsLikely bool
}

// ReportUncompared returns an error if cause, which has prevented comparing the held-out split at path with t, is a storage
// failure, because the values would then differ from those of other runs. It only warns if access is denied, or if path may
// not be a held-out split at all. Invalid data is reported when its split is read.
func (t Training) ReportUncompared(path string, cause error, warn func(string)) error {
	if t.IsLikely && fault.IsStorageFailure(cause) && !errors.Is(cause, fs.ErrPermission) {
		return fmt.Errorf("shards: %s: cannot compare the columns with those of the training split: %w", redact.Path(path), cause)
	}
	fault.WarnIfUnchecked(warn, "the columns of the training split", cause)
	return nil
}

// ReportUnknownCodes returns the error for the held-out split at path if cause has prevented reading the categories of
// its training split. It only warns if that split is absent, or if path may not be a held-out split at all.
func (t Training) ReportUnknownCodes(path string, cause error, warn func(string)) error {
	isGuess := !t.IsLikely || !t.IsCertain && t.Found == nil && !IsNonEmptyFile(t.Path)
	if isGuess || errors.Is(cause, ErrNoTraining) {
		warn(fmt.Sprintf("%s: category codes may differ between splits: %v; "+
			"specify the category names explicitly (see docs/formats/columns.md)", redact.Path(path), cause))
		return nil
	}
	return fault.Optionf("shards: %s: the category codes come from the training split, which cannot be read: %w; "+
		"repair the training split, or list the category names in Options.Categories", redact.Path(path), cause)
}

// IsNonEmptyFile reports whether path is a local, regular file with some content.
func IsNonEmptyFile(path string) bool {
	info, err := os.Stat(path) // discovery has already reported a storage failure
	return err == nil && info.Mode().IsRegular() && info.Size() > 0
}

// HasComparableTypes reports whether the files that were found at path may be a held-out split of a table whose types
// can differ between splits. An index keeps the types that it was built with.
func HasComparableTypes(path string, found *discover.Found, split string) bool {
	if found.Index != nil || !cmp.Or(found.Format, arrow.Format).IsTable() {
		return false
	} else if split == "" || split == discover.EveryFile {
		return discover.LooksHeldOut(path) && !disk.IsPipe(path)
	}
	return split != "all" && !splitname.Has(split, "train")
}

// SharesFiles reports whether a file of train is also among the files of found.
func SharesFiles(found, train *discover.Found) bool {
	names := map[string]bool{}
	for _, f := range found.Files {
		names[f.Name] = true
	}
	return slices.ContainsFunc(train.Files, func(f source.File) bool { return names[f.Name] })
}

// isSameTable reports whether a split with the columns names belongs to a training split with the columns trained. A
// path alone, such as test_scores.csv next to train_scores.csv, is too weak a reason for an error.
func (t Training) isSameTable(names, trained []string) bool {
	numShared := len(names) - len(namesNotIn(names, trained))
	return t.IsCertain || t.IsLikely && 2*numShared >= max(len(names), len(trained))
}

// MissingColumns returns the names that are not among the columns of preview.
func MissingColumns(names []string, preview scan.Preview) []string {
	return namesNotIn(names, columnNames(preview.Types))
}

func columnNames(types []format.Column) (names []string) {
	for _, c := range types {
		names = append(names, c.Name)
	}
	return names
}

// namesNotIn returns the elements of names that are not in exclude.
func namesNotIn(names, exclude []string) []string {
	sorted := slices.Sorted(slices.Values(exclude))
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, found := slices.BinarySearch(sorted, name)
		return found
	})
}
