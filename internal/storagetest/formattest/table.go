package formattest

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storagetest/streamtest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// options returns the shards.Options for opening the dataset with a new, empty cache.
func (d *caseRunner) options(t *testing.T) storage.Options {
	o := d.Options
	return storage.Options{
		Cache: t.TempDir(), Nulls: true, Warn: func(string) {},
		Tokens: o.Tokens, TokenType: o.TokenType, Documents: o.Documents, EndOfText: o.EndOfText, Marker: o.Marker,
		Format: o.Format, Types: o.Types, CSV: o.CSV, Field: o.Field, Orient: o.Orient,
	}
}

func (d *caseRunner) testCache(t *testing.T) {
	opts := d.options(t)
	d.compareTable(t, "decoded", d.path, opts)
	d.compareTable(t, "from the cache", d.path, opts)

	// Decode each part separately and on demand, so that it evicts the previous part.
	defer func(small, joined int64) { cache.MaxEagerBytes, cache.MinJoinedChunks = small, joined }(cache.MaxEagerBytes, cache.MinJoinedChunks)
	cache.MaxEagerBytes, cache.MinJoinedChunks = 0, math.MaxInt32
	opts = d.options(t)
	opts.CacheSize = 1
	d.compareTable(t, "with a small cache size limit", d.path, opts)
}

func (d *caseRunner) testIndex(t *testing.T) {
	dir := slashpath.Dir(d.path)
	index := slashpath.Join(dir, "table.index")
	if _, err := storage.WriteIndex(d.path, index, storage.IndexOptions{Options: d.options(t)}); err != nil {
		t.Fatal(err)
	}
	d.compareTable(t, "local", index, d.options(t))
	remote := testserver.Dir(t, dir).URL + "/table.index"
	d.compareTable(t, "over HTTP", remote, d.options(t))
	streamtest.Compare(t, remote, d.options(t), d.columns[0].Rows)
}

// compareTable opens path with shards.Open, and checks that the table's rows equal d.columns. It reads the shards in
// reverse order. label prefixes the failure messages.
func (d *caseRunner) compareTable(t *testing.T, label, path string, opts storage.Options) {
	t.Helper()
	table, err := storage.Open(path, opts)
	if err != nil {
		t.Fatalf("%s: %v", label, err)
	}
	defer table.Close()
	rows := d.columns[0].Rows
	if table.Len() != rows || len(table.Columns()) != len(d.columns) {
		t.Fatalf("%s: got %d rows and columns %v, want %d rows and %d columns",
			label, table.Len(), table.Columns(), rows, len(d.columns))
	}
	end := rows
	for _, n := range slices.Backward(table.Rows()) {
		if err := d.compareRows(t.Context(), table, end-n, end); err != nil {
			t.Fatalf("%s: %v", label, err)
		}
		end -= n
	}
	if err := d.compareRows(t.Context(), table, rows-1, rows); err != nil { // the last shard may have been evicted by now
		t.Fatalf("%s: second read failed: %v", label, err)
	}
}

// compareRows reads rows [first, end) of table as one batch, and returns an error if they differ from d.columns.
func (d *caseRunner) compareRows(ctx context.Context, table *storage.Table, first, end int) error {
	var step batch.Step
	for row := first; row < end; row++ {
		step.Samples = append(step.Samples, row)
	}
	if first == end {
		return nil
	}
	b, err := table.Read(ctx, step)
	if err != nil {
		return err
	}
	defer b.Release()
	for k, want := range d.columns {
		if name := table.Columns()[k].Name; name != want.Name {
			return fmt.Errorf("column %d is %s, want %s", k, name, want.Name)
		}
		for i, row := range step.Samples {
			got, null := b.Column(want.Name).Row(i), b.Null(want.Name, i).Row
			same := null == (want.Null != nil && want.Null[row])
			if same && !null {
				same = got.Type == want.Type && bytes.Equal(got.Data, want.Row(row).Data)
			}
			if !same {
				return fmt.Errorf("row %d: column %s is %v %.100x (null: %v), want %v %.100q",
					row, want.Name, got.Type, got.Data, null, want, renderRow(want, row))
			}
		}
	}
	return nil
}
