package shards

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// inheritTrainingCategories fills the empty entries of categories with the category names of the training split, so
// that all splits use the same codes. It does nothing unless path or opts.Split selects a non-training split.
func inheritTrainingCategories(categories map[string][]string, path string, opts Options) {
	if !slices.ContainsFunc(slices.Collect(maps.Values(categories)), func(names []string) bool { return len(names) == 0 }) {
		return
	}
	paths, train, isCertain := trainingSplit(path, opts)
	train.Columns = slices.Sorted(maps.Keys(categories))
	_, numWholeWords, _ := discover.TrainingPaths(path)
	warn := func(err error) {
		opts.Warn(fmt.Sprintf("%s: category codes may differ between splits: %v; "+
			"specify the category names explicitly (see docs/formats/columns.md)", redact.Path(path), err))
	}
	for i, other := range paths {
		found, err := findDespiteDoubts(other, &train)
		defer source.Release(train.Context)
		if fault.IsStorageFailure(err) {
			warn(err)
			return
		} else if err != nil {
			continue
		}
		inherited, err := readCategories(other, found, train, opts)
		if err != nil {
			warn(err)
			return
		}
		wasFoundBefore := opts.Split != discover.EveryFile && (other == path || i < numWholeWords)
		if !wasFoundBefore {
			noteChangedCodes(path, inherited, train, opts)
		}
		for column, names := range inherited {
			if len(categories[column]) == 0 {
				categories[column] = names
			}
		}
		return
	}
	if isCertain {
		warn(errNoTrainingSplit)
	}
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

// noteChangedCodes records a correction if the dataset at path, which v0.12.0 coded on its own, gets other codes from
// inherited. It opens the dataset with the options open.
func noteChangedCodes(path string, inherited map[string][]string, open, opts Options) {
	found, err := findDespiteDoubts(path, &open) // opening the dataset itself reports the error
	defer source.Release(open.Context)
	if err != nil {
		return
	}
	own, _ := readCategories(path, found, open, opts) // likewise
	for column, names := range own {
		training := inherited[column]
		if n := min(len(names), len(training)); !slices.Equal(names[:n], training[:n]) {
			format.NoteCorrection(opts.Context, "the categories now have the codes of the training split")
			return
		}
	}
}

// trainingSplit returns candidate paths for the dataset's training split, and options that read all of its columns
// without warnings. paths is empty unless path or opts.Split appears to select a non-training split. isCertain
// reports whether it definitely does.
func trainingSplit(path string, opts Options) (paths []string, train Options, isCertain bool) {
	train = opts
	train.Warn = func(string) {}
	train.Skipped = nil
	train.Unread = nil
	train.Columns = nil
	train.Matrices = nil
	train.Fill = nil
	train.FillText = nil
	train.Pad = nil
	train.MaxLength = 0
	train.Nulls = true
	train.Checksums = false
	switch opts.Split {
	case "train":
	case "", discover.EveryFile:
		paths, _, isCertain = discover.TrainingPaths(path)
		train.Snapshot = nil
	default:
		paths, isCertain = []string{path}, true
		train.Split = "train"
	}
	return paths, train, isCertain
}

var errNoTrainingSplit = errors.New("the dataset has no training split")
