package parquet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/parquet-go/parquet-go"
	pq "github.com/parquet-go/parquet-go/format"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// file is the footer of a Parquet file. It finds the rows on the pages, and package
// parquet decodes their values. Malformed input is an error, and doesn't take much memory.
type file struct {
	size   int64
	schema *arrow.Schema // with the metadata of the file
	meta   *pq.FileMetaData
	fields []*node
	leaves []*leaf
}

// openFile reads the footer.
func openFile(in io.ReaderAt, size int64) (*file, error) {
	f := &file{size: size}
	return f, ipcfile.Guard(func() error {
		file, err := parquet.OpenFile(in, size, parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true))
		if err != nil {
			return err
		}
		f.meta = file.Metadata()
		var fields []arrow.Field
		for _, c := range file.Root().Columns() {
			n, err := newNode(c, 0, false, &f.leaves)
			if err != nil {
				return err
			}
			f.fields, fields = append(f.fields, n), append(fields, n.Field)
		}
		if len(fields) == 0 {
			return errors.New("the file has no columns")
		}
		var keys, values []string
		for _, pair := range f.meta.KeyValueMetadata {
			keys, values = append(keys, pair.Key), append(values, pair.Value)
		}
		metadata := arrow.NewMetadata(keys, values)
		f.schema = arrow.NewSchema(fields, &metadata)
		return nil
	})
}

// keepWhole gives exact types to the columns that stay whole.
func (f *file) keepWhole(w ipcfile.Whole) {
	fields, metadata := f.schema.Fields(), f.schema.Metadata()
	for i, n := range f.fields {
		if w.Keeps(n.Name) {
			fields[i] = n.exact(f.leaves)
		}
	}
	f.schema = arrow.NewSchema(fields, &metadata)
}

// rows returns the number of rows in a row group.
func (f *file) rows(group int) int { return int(f.meta.RowGroups[group].NumRows) }

// bytes returns about how many bytes the values of some columns have in a row group.
func (f *file) bytes(group int, leaves []int) (n int64) {
	for _, i := range leaves {
		meta := &f.meta.RowGroups[group].Columns[i].MetaData
		n += max(meta.TotalUncompressedSize, meta.NumValues*int64(f.leaves[i].size), meta.SizeStatistics.UnencodedByteArrayDataBytes)
	}
	return n
}

// cost implements arrowfile.File.cost.
func (f *file) cost(group int, chosen ipcfile.Choice) (input, values int64) {
	_, leaves := f.choose(chosen)
	for _, i := range leaves {
		input += f.meta.RowGroups[group].Columns[i].MetaData.TotalCompressedSize
	}
	return input, f.bytes(group, leaves)
}

// choose returns the top-level fields as node.only does, and the leaves that they need.
func (f *file) choose(chosen ipcfile.Choice) (fields []*node, leaves []int) {
	root := (&node{below: f.fields}).only(chosen, &leaves)
	return root.below, leaves
}

// read returns the columns of a row group, about 1 MiB at a time. They are valid until the
// second next ones, or until release is called. Those that aren't chosen are null.
func (f *file) read(in io.ReaderAt, group int, chosen ipcfile.Choice, allCores int) (blocks iter.Seq2[[]arrow.Array, error], release func()) {
	fields, leaves := f.choose(chosen)
	pages, done := f.pagesOf(in, group, leaves) // this may wait, so memory is taken after it
	cores := 1
	if len(f.meta.RowGroups) < allCores { // others may be idle
		cores = min(allCores, len(leaves))
	}
	columns := make([]*columnReader, len(leaves))
	bodies := make([]*[]byte, cores)
	size := 1.0
	for i := range bodies {
		bodies[i] = bodyPool.Get().(*[]byte)
	}
	stored := f.meta.RowGroups[group].Columns
	for i, leaf := range leaves {
		columns[i] = columnReaderPool.Get().(*columnReader)
		columns[i].start(f.leaves[leaf], &pages[i], &stored[leaf].MetaData, bodies[i%cores])
	}
	for i := range f.leaves { // the first rows tell some types, which must not depend on the choice
		size += float64(max(stored[i].MetaData.TotalUncompressedSize, 0))
	}
	release = func() {
		defer done()
		for _, b := range bodies {
			bodyPool.Put(b)
		}
		for _, c := range slices.Backward(columns) { // so that a column tends to get memory of its own size again
			c.in.Reset(nil)
			columnReaderPool.Put(c)
		}
	}
	return func(yield func([]arrow.Array, error) bool) {
		left := f.rows(group)
		limit := max(format.BlockBytes, len(f.leaves)<<10) // each block takes time for each column
		for rows := min(left, 1024, max(1, int(float64(left)*float64(limit)/size))); left > 0; {
			arrays, size, err := readFields(fields, columns, rows, cores)
			if err != nil {
				yield(nil, fmt.Errorf("row group %d: %w", group, err))
				return
			}
			if !yield(arrays, nil) {
				return
			}
			left -= rows
			rows = min(left, 8*rows, max(1, rows*limit/max(size, rows)))
		}
	}, release
}

// readFields reads some rows on some cores, and returns their size in bytes.
func readFields(fields []*node, columns []*columnReader, rows, cores int) (arrays []arrow.Array, size int, err error) {
	err = parallel.For(context.Background(), cores, cores, func(_ context.Context, core int) error {
		for i := core; i < len(columns); i += cores { // these share the buffer for pages
			c := columns[i]
			if err := ipcfile.Guard(func() error { return c.read(rows) }); err != nil {
				return fmt.Errorf("column %q: %w", strings.Join(c.column.Path(), "."), err)
			}
		}
		return nil
	})
	if err != nil {
		return nil, 0, err
	}
	for _, c := range columns {
		size += len(c.rows.data)
	}
	err = ipcfile.Guard(func() error {
		for _, n := range fields {
			if n == nil {
				arrays = append(arrays, nullArray(rows))
				continue
			}
			a := n.array(columns)
			if a.Len() != rows {
				return fmt.Errorf("malformed row group: column %q has %d rows, expected %d", n.Name, a.Len(), rows)
			}
			arrays = append(arrays, a)
		}
		return nil
	})
	return arrays, size, err
}
