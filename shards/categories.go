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
	wholeWordPaths, _ := replaceWholeKeywords(path)
	warn := func(err error) {
		opts.Warn(fmt.Sprintf("%s: category codes may differ between splits: %v; "+
			"specify the category names explicitly (see docs/formats/columns.md)", redact.Path(path), err))
	}
	for _, other := range paths {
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
		wasFoundBefore := opts.Split != discover.EveryFile && (other == path || slices.Contains(wholeWordPaths, other))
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
	partRangePattern   = lazy.Regexp(`-\d*(\*|\{[^}/]*\}|\[[^]/]*\])-of-\d+[^./]*`)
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
	paths, isCertain = replaceWholeKeywords(path)
	add := func(other string) {
		if !slices.Contains(paths, other) {
			paths = append(paths, other)
		}
	}
	// A keyword inside a word, as in testset.csv, counts only if the training sibling exists.
	names, first := splitElements(path)
	for i := len(names) - 1; i >= first && !splitname.Has(names[i], "train"); i-- {
		if heldOutPattern().MatchString(names[i]) {
			continue
		}
		for _, name := range slices.Backward(splitname.TrainingNames(names[i])) { // the likeliest stays in names
			names[i] = name
			add(joinElements(names))
		}
	}
	for _, other := range paths { // the training split may have another number of shards
		add(partRangePattern().ReplaceAllString(other, "-*"))
	}
	return paths, isCertain
}

// replaceWholeKeywords is like trainingPaths, but replaces only the keywords that are whole words, in every usual case.
func replaceWholeKeywords(path string) (paths []string, isCertain bool) {
	names, first := splitElements(path)
	for _, word := range []string{"train", "training", "Train", "TRAIN"} {
		other := slices.Clone(names)
		for i := len(names) - 1; i >= first; i-- {
			name := names[i]
			if at := heldOutPattern().FindStringSubmatchIndex(name); at != nil {
				other[i] = name[:at[2]] + word + name[at[3]:]
				paths = append(paths, joinElements(other))
				isCertain = isCertain || at[2] == 0 && (at[3] == len(name) || name[at[3]] == '.')
			} else if strings.Contains(strings.ToLower(name), "train") {
				break
			}
		}
	}
	return paths, isCertain
}

// splitElements returns the elements of path, and the index of the first one that may name a split.
func splitElements(path string) (names []string, first int) {
	names = strings.Split(strings.TrimSuffix(filepath.ToSlash(path), "/"), "/")
	first = max(0, len(names)-2)
	if strings.HasPrefix(path, "hf://") { // never treat a host, bucket or repository name as a split
		first = max(first, 5)
	} else if source.IsRemote(path) {
		first = max(first, 3)
	}
	return names, first
}

// joinElements joins the elements of a path, and replaces the number of a single shard with a wildcard.
func joinElements(names []string) string {
	return partNumberPattern().ReplaceAllString(strings.Join(names, "/"), "-*")
}
