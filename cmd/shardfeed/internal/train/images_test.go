package train

import (
	"slices"
	"testing"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
)

// newTestOptions returns the default training options for the dataset at path, with a temporary cache directory.
func newTestOptions(t *testing.T, path string) *options {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	cmd := new(cobra.Command)
	return &options{cmd: cmd, input: input.New(cmd), data: path, dataRules: newRunRules, holdout: defaultHoldout, order: "keyed", tail: "pad"}
}

// A corrupt image is replaced by an image from the same split, so that test images never leak into training.
func TestReplacementImageComesFromSameSplit(t *testing.T) {
	var bad []int
	for row := 0; row < 60; row += 2 {
		bad = append(bad, row)
	}
	o := newTestOptions(t, testimages.WriteImageDir(t, bad...))
	o.input.SkipBad = 30
	var err error
	if o.datasets, err = o.findDatasets(t.Context()); err != nil {
		t.Fatal(err)
	}
	train, test, err := o.openData(t.Context(), 0, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer train.Close()
	defer test.Close()
	for _, set := range []*imagePipeline{train, test} {
		for sample := range set.Len() {
			b, err := set.Read(t.Context(), batch.Step{Samples: []int{sample}})
			if err != nil {
				t.Fatal(err)
			}
			if row := int(b.Column("image").Data[0]); row%2 == 0 || !slices.Contains(set.selectedRows, row) {
				t.Errorf("row %d replaces row %d, and isn't in the same split", row, set.selectedRows[sample])
			}
			b.Release()
		}
	}
}

// When rows are held out for testing, the interleaved order with one lane still reads one shard at a time, and every
// row belongs to exactly one split.
func TestHoldoutPreservesShardLocality(t *testing.T) {
	const trainRows = 509
	o := newTestOptions(t, t.TempDir())
	o.order, o.lanes = "interleaved", 1
	testimages.WriteShards(t, o.data, trainRows, batch.Int32, 8, 8)
	var err error
	if o.datasets, err = o.findDatasets(t.Context()); err != nil {
		t.Fatal(err)
	}
	train, test, err := o.openData(t.Context(), 0, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer train.Close()
	defer test.Close()
	rows, files := slices.Clone(test.selectedRows), []string{}
	for step := range train.Plan().Epoch(0, 0) {
		row := train.selectedRows[step.Samples[0]]
		rows, files = append(rows, row), append(files, train.Table().File(row))
	}
	if visits, shards := len(slices.Compact(files)), len(train.Table().Rows()); shards < 2 || visits > shards+1 {
		t.Errorf("got %d visits to %d shards, want at least 2 shards and at most one repeat visit", visits, shards)
	}
	if slices.Sort(rows); len(rows) != trainRows || len(slices.Compact(rows)) != trainRows {
		t.Errorf("the splits don't have each of %d rows once", trainRows)
	}
}
