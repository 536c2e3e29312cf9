package mapped

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// shardFile writes one shard file, keeping only the columns selected by WriterConfig.ShouldStore.
type shardFile struct {
	*ipcfile.Writer
	columns []int // indexes of the columns to write, or nil to write all columns
}

// storedColumns returns the indexes of the columns that Config.ShouldStore selects, or nil if there is no filter. If
// the filter rejects every column, the first column is kept.
func (w *Writer) storedColumns() (columns []int) {
	if w.Config.ShouldStore == nil {
		return nil
	}
	for i, f := range w.index.Schema {
		if w.Config.ShouldStore(f.Name) {
			columns = append(columns, i)
		}
	}
	if columns == nil {
		return []int{0}
	}
	return columns
}

func (w *Writer) createShard(name string, opts ipcfile.Options) (*shardFile, error) {
	if w.isCountOnly() {
		return &shardFile{}, nil
	}
	columns := w.storedColumns()
	file, err := ipcfile.Create(name, elementsAt(w.index.Schema, columns), opts)
	if err != nil {
		return nil, err
	}
	return &shardFile{file, columns}, nil
}

func (f *shardFile) Write(columns []batch.Column, null []ipcfile.Null) error {
	if f.Writer == nil { // see NewCountingWriter
		return nil
	}
	return f.Writer.Write(elementsAt(columns, f.columns), elementsAt(null, f.columns))
}

// elementsAt returns the elements of s at the given indices. It returns s itself if s or indices is nil.
func elementsAt[T any](s []T, indices []int) []T {
	if s == nil || indices == nil {
		return s
	}
	selected := make([]T, len(indices))
	for i, k := range indices {
		selected[i] = s[k]
	}
	return selected
}
