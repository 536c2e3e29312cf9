package mapped

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// shardFile writes the columns of a shard that WriterConfig.Stores chooses.
type shardFile struct {
	*ipcfile.Writer
	columns []int // nil for all
}

// stored returns the indices of the columns that are stored, or nil for all. There is at least one.
func (w *Writer) stored() (columns []int) {
	if w.Config.Stores == nil {
		return nil
	}
	for i, f := range w.index.Schema {
		if w.Config.Stores(f.Name) {
			columns = append(columns, i)
		}
	}
	if columns == nil {
		return []int{0}
	}
	return columns
}

func (w *Writer) createShard(name string, opts ipcfile.Options) (*shardFile, error) {
	if w.counts() {
		return &shardFile{}, nil
	}
	columns := w.stored()
	file, err := ipcfile.Create(name, elementsAt(w.index.Schema, columns), opts)
	if err != nil {
		return nil, err
	}
	return &shardFile{file, columns}, nil
}

func (f *shardFile) Write(columns []batch.Column, null []ipcfile.Null) error {
	if f.Writer == nil { // see Counter
		return nil
	}
	return f.Writer.Write(elementsAt(columns, f.columns), elementsAt(null, f.columns))
}

// elementsAt returns some elements, or all if indices is nil.
func elementsAt[T any](all []T, indices []int) []T {
	if all == nil || indices == nil {
		return all
	}
	some := make([]T, len(indices))
	for i, k := range indices {
		some[i] = all[k]
	}
	return some
}
