package parquet

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// liveHeap returns the bytes that are reachable in the heap.
func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // the buffers in a sync.Pool survive one collection
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// The footers of these files would take about 50 MiB together.
func TestManyFootersTakeBoundedMemory(t *testing.T) {
	const numFiles, numColumns = 50, 250
	columns := parquet.Group{}
	for i := range numColumns {
		columns[fmt.Sprintf("c%03d", i)] = parquet.Int(64)
	}
	dir, schema := t.TempDir(), parquet.NewSchema("wide", columns)
	var content bytes.Buffer
	w := parquet.NewWriter(&content, schema)
	for n := range numFiles {
		row := make(parquet.Row, numColumns)
		for i := range row {
			row[i] = parquet.Int64Value(int64(n)).Level(0, 0, i)
		}
		content.Reset()
		w.Reset(&content)
		if _, err := w.WriteRows([]parquet.Row{row}); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		parttest.Write(t, dir, fmt.Sprintf("%02d.parquet", n), content.String())
	}
	before := liveHeap()
	parts, err := parttest.Open(Format, dir, format.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if size := (liveHeap() - before) >> 20; size > 24 {
		t.Errorf("the open files take %d MiB, want at most 24", size)
	}
	read, err := parttest.ReadAll(parts)
	if err != nil || len(read) != numColumns || read[0].Rows != numFiles {
		t.Fatalf("got %d columns and the error %v, want %d columns of %d rows", len(read), err, numColumns, numFiles)
	}
	for n, got := range batch.Append[int64](nil, read[numColumns-1].Column) {
		if got != int64(n) {
			t.Errorf("row %d has the value %d", n, got)
		}
	}
}
