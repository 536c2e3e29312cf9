package shards

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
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
	warn := func(err error) {
		opts.Warn(fmt.Sprintf("%s: category codes may differ between splits: %v; "+
			"specify the category names explicitly (see docs/formats/columns.md)", redact.Path(path), err))
	}
	for _, other := range paths {
		found, err := findFiles(other, &train)
		defer source.Release(train.Context)
		if fault.IsStorageFailure(err) {
			warn(err)
			return
		} else if err != nil {
			continue
		}
		rows, err := openRetyped(other, found, train, opts.retypeOptions())
		if err != nil {
			warn(err)
			return
		}
		for column, names := range cache.Categories(rows) {
			if len(categories[column]) == 0 {
				categories[column] = names
			}
		}
		_ = rows.Close() // nothing was read
		return
	}
	if isCertain {
		warn(errNoTrainingSplit)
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
	case "train", discover.EveryFile:
	case "":
		paths, isCertain = trainingPaths(path)
		train.Snapshot = nil
	default:
		paths, isCertain = []string{path}, true
		train.Split = "train"
	}
	return paths, train, isCertain
}

var (
	errNoTrainingSplit = errors.New("the dataset has no training split")
	heldOutPattern     = lazy.Regexp(`(?i)(?:^|[^a-z])(` + strings.Join(heldOutWords(), "|") + `)(?:$|[^a-z])`)
	partNumberPattern  = lazy.Regexp(`-\d+-of-\d+[^./]*`)
)

// heldOutWords returns the keywords that identify non-training splits in file names, such as "test".
func heldOutWords() []string {
	words := slices.Sorted(maps.Keys(splitname.Keywords))
	return slices.DeleteFunc(words, func(word string) bool { return splitname.Keywords[word] == "train" })
}

// trainingPaths derives candidate paths for the training split by replacing a split keyword, such as "test", in the
// last two elements of path. isCertain reports whether the keyword was an entire path element, ignoring its
// extension.
func trainingPaths(path string) (paths []string, isCertain bool) {
	names := strings.Split(strings.TrimSuffix(filepath.ToSlash(path), "/"), "/")
	first := max(0, len(names)-2)
	if strings.HasPrefix(path, "hf://") { // never treat a host, bucket or repository name as a split
		first = max(first, 5)
	} else if source.IsRemote(path) {
		first = max(first, 3)
	}
	for _, word := range []string{"train", "training", "Train", "TRAIN"} {
		other := slices.Clone(names)
		for i := len(names) - 1; i >= first; i-- {
			name := names[i]
			if at := heldOutPattern().FindStringSubmatchIndex(name); at != nil {
				other[i] = name[:at[2]] + word + name[at[3]:]
				paths = append(paths, partNumberPattern().ReplaceAllString(strings.Join(other, "/"), "-*"))
				isCertain = isCertain || at[2] == 0 && (at[3] == len(name) || name[at[3]] == '.')
			} else if strings.Contains(strings.ToLower(name), "train") {
				break
			}
		}
	}
	return paths, isCertain
}
