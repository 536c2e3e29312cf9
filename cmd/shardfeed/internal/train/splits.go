package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"image"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	files "github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// datasetPair holds the training and test datasets of a run.
type datasetPair struct{ train, test imageSet }

// ignoreWarning is a no-op warning callback. It avoids duplicate warnings when a dataset is opened more than once.
func ignoreWarning(string) {}

// testSplits lists the splits that can serve as test data, in order of preference. Package splitname defines their
// aliases.
var testSplits = []string{"test", "validation"}

// dataSplit identifies a dataset split by the dataset's path and an optional split name.
type dataSplit struct{ path, split string }

func (d dataSplit) String() string {
	if d.split == "" {
		return d.path
	}
	return fmt.Sprintf("%s (split %s)", d.path, d.split)
}

// findSplits locates the training split in --data, and the candidate test splits in order of preference.
func (o *options) findSplits(ctx context.Context) (train dataSplit, tests []dataSplit, err error) {
	chosen := o.input.Split
	selectsSplit := chosen != "" && chosen != "*"
	hasSelection := selectsSplit || o.input.Config != ""
	trainDir := filepath.Join(o.data, "train")
	hasTrainDir, err := disk.Exists(trainDir)
	if err != nil {
		return train, nil, err
	}
	if hasTrainDir && !hasSelection {
		tests, err = o.findSiblingTestSplits(ctx, chosen)
		return dataSplit{trainDir, chosen}, tests, err
	}
	train = dataSplit{o.data, chosen}
	if chosen == "*" || chosen == "all" {
		return train, nil, nil
	}
	err = o.tryOpenWithoutSplit(ctx)
	if err == nil || fault.IsStorageFailure(err) {
		return train, nil, err
	}
	found, ok := errors.AsType[*storage.SplitError](err)
	if chosen == "" && !ok { // the error may concern a column that training does not need, so inspectDataset decides
		return train, nil, nil
	}
	if chosen == "" && found.Splits["train"] == "" {
		return train, nil, err
	}
	train.split = cmp.Or(chosen, "train")
	for _, name := range testSplits {
		if ok && found.Splits[name] != "" && !splitname.Has(train.split, name) { // never test on a split used for training
			tests = append(tests, dataSplit{o.data, name})
		}
	}
	return train, tests, nil
}

// tryOpenWithoutSplit opens and closes the --data dataset without selecting a split. If the dataset has multiple
// splits, the returned error lists them.
func (o *options) tryOpenWithoutSplit(ctx context.Context) error {
	unsplit := *o.input
	unsplit.Split = ""
	table, err := unsplit.Open(ctx, o.data, storage.Options{Nulls: true, Warn: ignoreWarning})
	if err != nil {
		return err
	}
	return table.Close()
}

// commonTestDirs lists the usual names of a directory with test data, in order of preference.
var commonTestDirs = []string{"test", "validation", "val", "valid", "dev"}

// findSiblingTestSplits returns the candidate test splits located next to the "train" directory, in order of
// preference. split is the value of --split.
func (o *options) findSiblingTestSplits(ctx context.Context, split string) (tests []dataSplit, err error) {
	if dirs := o.dataRules.onlyTestDirs; dirs != nil {
		return o.findTestDirs(dirs, split)
	}
	entries, err := os.ReadDir(o.data)
	if errors.Is(err, fs.ErrPermission) {
		if os.Getenv(startTimeEnv) == "" { // skip in ranks whose parent process has already warned
			cli.Logf("warning: a test split is found only if it is named %s: %v", strings.Join(commonTestDirs, ", "), err)
		}
		return o.findTestDirs(commonTestDirs, split)
	} else if err != nil {
		return nil, fmt.Errorf("cannot look for a test split: %w; to train without one, pass --data %s", err, filepath.Join(o.data, "train"))
	}
	for _, name := range testSplits {
		var folders []string
		hasPartialMatch := false // whether an entry such as test2017 or test.csv may contain the split
		for _, entry := range entries {
			if splitname.Keywords[entry.Name()] == name {
				folders = append(folders, entry.Name())
			} else if splitname.Has(entry.Name(), name) {
				hasPartialMatch = true
			}
		}
		slices.SortStableFunc(folders, func(a, b string) int { return testDirSortKey(a) - testDirSortKey(b) })
		for _, folder := range folders {
			tests = append(tests, dataSplit{filepath.Join(o.data, folder), split})
		}
		if folders != nil || !hasPartialMatch {
			continue
		}
		err := o.tryOpenWithoutSplit(ctx)
		if fault.IsStorageFailure(err) {
			return nil, err
		}
		if found, ok := errors.AsType[*storage.SplitError](err); ok && found.Splits[name] != "" {
			tests = append(tests, dataSplit{o.data, name})
		}
	}
	return tests, nil
}

// findTestDirs returns a test split for each of the named directories that exists next to the "train" directory.
func (o *options) findTestDirs(names []string, split string) (tests []dataSplit, err error) {
	for _, name := range names {
		folder := filepath.Join(o.data, name)
		isPresent, err := disk.Exists(folder)
		if err != nil {
			return nil, err
		}
		if isPresent {
			tests = append(tests, dataSplit{folder, split})
		}
	}
	return tests, nil
}

// testDirSortKey returns the key used to sort candidate test directories. Names in commonTestDirs come first, in the
// order of that list.
func testDirSortKey(name string) int {
	i := slices.Index(commonTestDirs, name)
	if i < 0 {
		return len(commonTestDirs)
	}
	return i
}

// findDatasets locates the training and test datasets and validates their columns.
func (o *options) findDatasets(ctx context.Context) (s datasetPair, err error) {
	train, tests, err := o.findSplits(ctx)
	if err != nil {
		return s, err
	}
	if s.train, err = o.inspectDataset(ctx, train); err != nil {
		return s, err
	}
	for _, path := range tests {
		if reason := o.testSkipReason(ctx, path, s.train.classes); reason != "" && !o.dataRules.acceptsAnyTestData {
			if os.Getenv(startTimeEnv) == "" { // skip in ranks whose parent process has already warned
				cli.Logf("warning: %s is not used for testing: %s", path, reason)
			}
			continue
		}
		s.test, err = o.inspectDataset(ctx, path)
		if err != nil || slices.Equal(s.train.shape, s.test.shape) {
			return s, err
		}
		err := fmt.Errorf("image shapes do not match: got %v in %s, but %v in %s", s.train.shape, train, s.test.shape, path)
		if s.train.decoding.Width > 0 && s.test.decoding.Width > 0 { // only image files are resized
			err = fmt.Errorf("%w; use --image-size to resize all images", err)
		}
		return s, err
	}
	s.test = s.train
	return s, nil
}

// testSkipReason returns the reason why data cannot serve as a test set, such as having no labels or a class that is
// not in classes. It returns "" if there is no reason to skip it. Public datasets often withhold the labels of a
// split.
func (o *options) testSkipReason(ctx context.Context, data dataSplit, classes []string) string {
	table, err := o.input.Open(ctx, data.path, storage.Options{Split: data.split, Nulls: true, Warn: ignoreWarning})
	if err != nil {
		_, statErr := os.Stat(data.path) // if this fails, inspectDataset reports err
		isUnreadable := ctx.Err() == nil && statErr == nil
		if isUnreadable && isAmbiguousSplitDir(data.path) {
			return err.Error()
		}
		return "" // inspectDataset reports the error
	}
	defer table.Close()
	for _, c := range table.Columns() {
		if c.Name != "label" {
			continue
		}
		for _, name := range c.Classes {
			if classes != nil && !slices.Contains(classes, name) {
				return fmt.Sprintf("class %q does not appear in the training data", name)
			}
		}
		return ""
	}
	return "the split has no label column"
}

// isAmbiguousSplitDir reports whether dir has a name such as "dev" or "eval", which could denote either a dataset
// split or an unrelated directory.
func isAmbiguousSplitDir(dir string) bool {
	name := filepath.Base(dir)
	return splitname.Keywords[name] != "" && !slices.Contains(testSplits, name)
}

// imageSet describes a dataset with "image" and "label" columns.
type imageSet struct {
	dataSplit
	rows     int
	shape    []int // shape of one image in a batch
	classes  []string
	decoding engine.Images // decoding options; zero if the images are stored as pixel arrays
}

// inspectDataset opens data, validates its "image" and "label" columns, and returns its metadata.
func (o *options) inspectDataset(ctx context.Context, data dataSplit) (s imageSet, err error) {
	path := data.path
	table, err := o.input.Open(ctx, path, storage.Options{Split: data.split, Columns: []string{"image", "label"}, Warn: ignoreWarning})
	if errors.Is(err, fault.ErrNoColumn) {
		return s, fmt.Errorf(`%w; train requires columns named "image" and "label": `+
			"save each split with these names, or use an image directory with one subdirectory per class", err)
	}
	if err != nil {
		return s, err
	}
	defer cli.CaptureClose(&err, table.Close)
	pixels, label := table.Columns()[0], table.Columns()[1]
	s = imageSet{dataSplit: data, rows: table.Len(), shape: pixels.Shape, classes: label.Classes}
	isSupportedLabelType := slices.Contains([]batch.Type{batch.Uint8, batch.Int32, batch.Int64}, label.Type)
	switch {
	case pixels.Kind != "image" && (pixels.Type != batch.Uint8 || pixels.Values() == 0):
		return s, fmt.Errorf("%s: column %v: images must be fixed-size lists of uint8", path, pixels.Field)
	case len(label.Shape) > 0 || !isSupportedLabelType:
		return s, fmt.Errorf("%s: column %v: labels must be scalars of type uint8, int32 or int64", path, label.Field)
	case s.rows == 0:
		return s, fmt.Errorf("dataset %s has no rows", path)
	case pixels.Kind != "image":
		return s, nil
	}
	size, crop := image.Pt(o.imageSize, o.imageSize), "center"
	if o.imageSize == 0 { // all images must match the size of the first readable one
		crop = "none"
		for row := range min(s.rows, o.input.SkipBad+1) {
			if size, err = imageSizeAt(ctx, table, row, !o.dataRules.ignoresOrientation); err == nil {
				break
			}
			err = input.RowError(table, path, row, suggestSkipBad(err))
		}
	}
	s.shape, s.decoding = []int{3, size.Y, size.X}, engine.Images{Height: size.Y, Width: size.X, Crop: crop, Planar: true}
	return s, err
}

// imageSizeAt returns the width and height of the encoded image in the given row. If upright is true, EXIF
// orientation is taken into account.
func imageSizeAt(ctx context.Context, table *storage.Table, row int, upright bool) (image.Point, error) {
	b, err := input.ReadRows(ctx, table, row, 1)
	if err != nil {
		return image.Point{}, err
	}
	defer b.Release()
	return files.Decoder{Upright: upright}.Size(b.Column("image").Data)
}
