package runstate

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/sampler"
)

// newSource writes a dataset with two rows per file and returns it as a source of weight 1. Calling it again with the
// same name and more rows simulates appending files to the dataset.
func newSource(t *testing.T, name string, rows int) view.Source {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 2})
	if err != nil {
		t.Fatal(err)
	}
	values := make([][]byte, rows)
	for row := range values {
		values[row] = []byte(name)
	}
	if err := errors.Join(w.Write(batch.Ragged("source", values)), w.Close()); err != nil {
		t.Fatal(err)
	}
	set, err := view.OpenFiles(dir, storage.Options{Context: t.Context(), Warn: func(string) {}}, view.Copied)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { set.Close() })
	return view.Source{Set: set, Name: name, Weight: 1}
}

func withWeight(source view.Source, weight int) view.Source {
	source.Weight = weight
	return source
}

func withoutName(source view.Source) view.Source {
	source.Name = ""
	return source
}

// mixtureData returns the Data for a mixture of sources with the given epoch length. The sources are read
// sequentially by one rank, with a global batch size of 4.
func mixtureData(t *testing.T, length int, sources ...view.Source) Data {
	t.Helper()
	var sets []*view.Set
	var names []string
	var weights []float64
	for _, source := range sources {
		sets = append(sets, source.Set)
		weights = append(weights, float64(source.Weight))
		if source.Name != "" {
			names = append(names, source.Name)
		}
	}
	set, err := view.Mix(sets, names, weights, length)
	if err != nil {
		t.Fatal(err)
	}
	return singleSourceData(view.Source{Set: set})
}

// singleSourceData returns the Data for reading source sequentially on one rank, with a global batch size of 4.
func singleSourceData(source view.Source) Data {
	return Data{Set: source.Set, Order: "sequential", Global: 4, World: 1}
}

// testRun simulates a training run. It holds the run's state, its dataset and the sampler built from them.
type testRun struct {
	Next
	data    Data
	sampler sampler.Distributed
}

func startRun(t *testing.T, data Data) testRun {
	t.Helper()
	return buildRun(t, Next{State: New(data)}, data)
}

func buildRun(t *testing.T, next Next, data Data) testRun {
	t.Helper()
	order, err := next.Build(data)
	if err != nil {
		t.Fatal(err)
	}
	return testRun{next, data, sampler.Distributed{Order: order, Global: data.Global, Data: next.Text(data.Set)}}
}

// savedState saves the run's state in a cursor and parses it back, as resuming from a checkpoint would.
func (r testRun) savedState(t *testing.T) State {
	t.Helper()
	state, err := Parse(r.sampler.Cursor(0, 0).Order)
	if err != nil {
		t.Fatal(err)
	}
	return state
}

// resume returns a new run that continues r from the given position, using data as its dataset.
func (r testRun) resume(t *testing.T, data Data, at EpochPosition) testRun {
	t.Helper()
	next, err := r.savedState(t).Continue(data, at)
	if err != nil {
		t.Fatal(err)
	}
	return buildRun(t, next, data)
}

// sampleNames returns the space-separated names of the samples at positions [first, end) of an epoch. For example,
// row 2 of the source "web" is named "web2".
func (r testRun) sampleNames(epoch, first, end int) string {
	var all, names []string
	for _, source := range r.data.Sources() {
		for row := range source.Rows() {
			all = append(all, fmt.Sprint(source.Name, row))
		}
	}
	sampleAt := r.sampler.Order.Epoch(0, epoch)
	for position := first; position < end; position++ {
		names = append(names, all[sampleAt(position)])
	}
	return strings.Join(names, " ")
}
