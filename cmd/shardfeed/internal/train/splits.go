package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"image"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	files "github.com/shardfeed/shardfeed/shards/images"
)

// trainSets are the data sets of a run.
type trainSets struct{ train, test imageSet }

// holdout reports whether there is no data for testing. Then a tenth of the rows is left
// out of the training.
func (s trainSets) holdout() bool { return s.train.dataSplit == s.test.dataSplit }

// holdoutRows returns the rows for training and for testing, in random order. They are the
// same in every run.
func holdoutRows(n int) (train, test []int) {
	rows, at := make([]int, n), sampler.Shuffled(n).Epoch(0, 0)
	for i := range rows {
		rows[i] = at(i)
	}
	tenth := (n + 9) / 10
	return rows[tenth:], rows[:tenth]
}

// quiet drops the warnings about a data set. Its pipeline prints them later.
func quiet(string) {}

// testSplits are the splits with test data, by precedence. Package splitname has the words
// that name them.
var testSplits = []string{"test", "validation"}

// dataSplit is a path, and the split to read there.
type dataSplit struct{ path, split string }

func (d dataSplit) String() string {
	if d.split == "" {
		return d.path
	}
	return fmt.Sprintf("%s (split %s)", d.path, d.split)
}

// splitPaths returns the training data in --data, and the possible test data.
func (o *options) splitPaths(ctx context.Context) (train dataSplit, tests []dataSplit, err error) {
	chosen := o.input.Split
	if dir := filepath.Join(o.data, "train"); exists(dir) && o.input.Config == "" && (chosen == "" || chosen == "*") {
		return dataSplit{dir, chosen}, o.testsBeside(ctx, chosen), nil
	}
	train = dataSplit{o.data, chosen}
	if chosen == "*" || chosen == "all" {
		return train, nil, nil
	}
	err = o.openUnsplit(ctx)
	// An unreadable column matters only if train needs it, which describe checks.
	if err == nil || chosen == "" && strings.Contains(err.Error(), "Options.Columns") {
		return train, nil, nil
	}
	found, ok := errors.AsType[*shards.SplitError](err)
	if chosen == "" && (!ok || found.Splits["train"] == "") {
		return train, nil, err
	}
	train.split = cmp.Or(chosen, "train")
	for _, name := range testSplits {
		if ok && found.Splits[name] != "" && !splitname.Has(train.split, name) { // unless the run trains on that split
			tests = append(tests, dataSplit{o.data, name})
		}
	}
	return train, tests, nil
}

// openUnsplit opens --data without choosing a split. If it has several, the error names them.
func (o *options) openUnsplit(ctx context.Context) error {
	unsplit := *o.input
	unsplit.Split = ""
	table, err := unsplit.Open(ctx, o.data, shards.Options{Nulls: true, Warn: quiet})
	if err != nil {
		return err
	}
	return table.Close()
}

// testsBeside returns the possible test data beside the folder train. split is the value of --split.
func (o *options) testsBeside(ctx context.Context, split string) (tests []dataSplit) {
	if o.dataVersion <= 2 {
		for i, name := range oldTestFolders {
			folder := filepath.Join(o.data, name)
			if exists(folder) && (i < 2 || o.dataVersion == 2) {
				tests = append(tests, dataSplit{folder, split})
			}
		}
		return tests
	}
	entries, _ := os.ReadDir(o.data) // if this fails, opening the folder train will fail too
	for _, name := range testSplits {
		var folders []string
		others := false // whether names such as test2017 or test.csv may have the split
		for _, entry := range entries {
			if splitname.Keywords[entry.Name()] == name {
				folders = append(folders, entry.Name())
			} else if splitname.Has(entry.Name(), name) {
				others = true
			}
		}
		slices.SortStableFunc(folders, func(a, b string) int { return folderRank(a) - folderRank(b) })
		for _, folder := range folders {
			tests = append(tests, dataSplit{filepath.Join(o.data, folder), split})
		}
		if folders == nil && others && o.hasSplit(ctx, name) {
			tests = append(tests, dataSplit{o.data, name})
		}
	}
	return tests
}

// folderRank sorts the folders that may hold one split. Those that earlier data versions know come first,
// in the same order as there.
func folderRank(name string) int {
	i := slices.Index(oldTestFolders, name)
	if i < 0 {
		return len(oldTestFolders)
	}
	return i
}

// hasSplit reports whether --data has a split beside others.
func (o *options) hasSplit(ctx context.Context, name string) bool {
	found, ok := errors.AsType[*shards.SplitError](o.openUnsplit(ctx))
	return ok && found.Splits[name] != ""
}

// findSets finds the data for training and for testing, and checks its columns.
func (o *options) findSets(ctx context.Context) (s trainSets, err error) {
	train, tests, err := o.splitPaths(ctx)
	if err != nil {
		return s, err
	}
	if s.train, err = o.describe(ctx, train); err != nil {
		return s, err
	}
	for _, path := range tests {
		if why := o.unlabeled(ctx, path, s.train.classes); why != "" && o.dataVersion > 1 {
			if os.Getenv(beganVariable) == "" { // a rank stays quiet, since its launcher has printed this
				cli.Say("warning: %s is not used for testing: %s", path, why)
			}
			continue
		}
		s.test, err = o.describe(ctx, path)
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

// unlabeled returns "" if the data has labels of these classes, and otherwise says what it lacks. Public data sets
// often withhold the labels of a split.
func (o *options) unlabeled(ctx context.Context, data dataSplit, classes []string) string {
	table, err := o.input.Open(ctx, data.path, shards.Options{Split: data.split, Nulls: true, Warn: quiet})
	if err != nil && ctx.Err() == nil && exists(data.path) && mayHoldAnything(data.path) {
		return err.Error()
	}
	if err != nil {
		return "" // describe reports it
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

// mayHoldAnything reports whether a folder has a name such as dev or eval. Such a folder may be a
// split, but may also have nothing to do with the data.
func mayHoldAnything(folder string) bool {
	name := filepath.Base(folder)
	return splitname.Keywords[name] != "" && !slices.Contains(testSplits, name)
}

// imageSet describes a data set with the columns image and label.
type imageSet struct {
	dataSplit
	rows     int
	shape    []int // of an image in a batch
	classes  []string
	decoding pipeline.Images // zero if the images aren't files
}

// describe describes the data set at a path, and checks its columns.
func (o *options) describe(ctx context.Context, data dataSplit) (s imageSet, err error) {
	path := data.path
	table, err := o.input.Open(ctx, path, shards.Options{Split: data.split, Columns: []string{"image", "label"}, Warn: quiet})
	if err != nil && strings.Contains(err.Error(), "has no column") {
		return s, fmt.Errorf(`%w; train requires columns named "image" and "label": `+
			"save each split with these names, or use an image directory with one subdirectory per class", err)
	}
	if err != nil {
		return s, err
	}
	defer cli.Closing(&err, table.Close)
	pixels, label := table.Columns()[0], table.Columns()[1]
	s = imageSet{dataSplit: data, rows: table.Len(), shape: pixels.Shape, classes: label.Classes}
	switch {
	case pixels.Kind != "image" && (pixels.Type != batch.Uint8 || pixels.Values() == 0):
		return s, fmt.Errorf("%s: column %v: images must be fixed-size lists of uint8", path, pixels.Field)
	case len(label.Shape) > 0 || label.Type != batch.Uint8 && label.Type != batch.Int32 && label.Type != batch.Int64:
		return s, fmt.Errorf("%s: column %v: labels must be scalars of type uint8, int32 or int64", path, label.Field)
	case s.rows == 0:
		return s, fmt.Errorf("dataset %s has no rows", path)
	case pixels.Kind != "image":
		return s, nil
	}
	size, crop := image.Pt(o.imageSize, o.imageSize), "center"
	if o.imageSize == 0 { // all must have the size of the first that can be read
		crop = "none"
		for row := range min(s.rows, o.input.SkipBad+1) {
			if size, err = imageSizeAt(ctx, table, row, o.dataVersion > 1); err == nil {
				break
			}
			err = input.RowError(table, path, row, suggestSkipBad(err))
		}
	}
	s.shape, s.decoding = []int{3, size.Y, size.X}, pipeline.Images{Height: size.Y, Width: size.X, Crop: crop, Planar: true}
	return s, err
}

// imageSizeAt returns the size of the image file in a row.
func imageSizeAt(ctx context.Context, table *shards.Table, row int, upright bool) (image.Point, error) {
	b, err := input.ReadRows(ctx, table, row, 1)
	if err != nil {
		return image.Point{}, err
	}
	defer b.Release()
	return files.Decoder{Upright: upright}.Size(b.Column("image").Data)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
