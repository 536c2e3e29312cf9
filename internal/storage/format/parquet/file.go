package parquet

import (
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/parquet-go/parquet-go"
	pq "github.com/parquet-go/parquet-go/format"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// file holds the parsed footer of a Parquet file, and reads its row groups. It assembles rows from the pages itself,
// and uses parquet-go to decode the values. Malformed input causes an error rather than a huge allocation.
type file struct {
	size   int64
	schema *arrow.Schema // the equivalent Arrow schema, including the file's key-value metadata
	meta   *pq.FileMetaData
	fields []*node
	leaves []*leaf
}

// openFile parses the footer of a Parquet file of the given size.
func openFile(in io.ReaderAt, size int64) (*file, error) {
	f := &file{size: size}
	return f, ipcfile.Guard(func() error {
		file, err := parquet.OpenFile(in, size, parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true))
		if err != nil {
			return explainEncryption(err)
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
		var keys, values []string
		for _, pair := range f.meta.KeyValueMetadata {
			keys, values = append(keys, pair.Key), append(values, pair.Value)
		}
		metadata := arrow.NewMetadata(keys, values)
		f.schema = arrow.NewSchema(fields, &metadata)
		return nil
	})
}

// restoreTimeZones applies the stored time zones to the timestamp types in the columns that w exempts from
// flattening, and updates f.schema.
func (f *file) restoreTimeZones(w ipcfile.Whole) {
	fields, metadata := f.schema.Fields(), f.schema.Metadata()
	for i, n := range f.fields {
		if w.Keeps(n.Name) {
			fields[i] = n.restoreTimeZones(f.leaves)
		}
	}
	f.schema = arrow.NewSchema(fields, &metadata)
}

// parsedSize estimates the memory in bytes that f and its parts take.
func (f *file) parsedSize() (n int) {
	const perColumn, perColumnChunk = 8 << 10, 1 << 10
	for _, pair := range f.meta.KeyValueMetadata {
		n += 2 * len(pair.Value)
	}
	return n + len(f.leaves)*(perColumn+perColumnChunk*len(f.meta.RowGroups))
}

// numRows returns the number of rows in a row group.
func (f *file) numRows(group int) int { return int(f.meta.RowGroups[group].NumRows) }

// decodedSize estimates the size in bytes of the given leaf columns of a row group after decoding.
func (f *file) decodedSize(group int, leaves []int) (n int64) {
	for _, i := range leaves {
		meta := &f.meta.RowGroups[group].Columns[i].MetaData
		n += max(meta.TotalUncompressedSize, meta.NumValues*int64(f.leaves[i].outputWidth), meta.SizeStatistics.UnencodedByteArrayDataBytes)
	}
	return n
}

// cost returns the compressed size (input) and the estimated decoded size (values) of the chosen fields in a row
// group. It implements arrowfile.File.Cost.
func (f *file) cost(group int, chosen ipcfile.FieldMask) (input, values int64) {
	_, leaves := f.project(chosen)
	for _, i := range leaves {
		input += f.meta.RowGroups[group].Columns[i].MetaData.TotalCompressedSize
	}
	return input, f.decodedSize(group, leaves)
}

// project returns the top-level fields, with nil for each field that is not chosen, and the indices of the leaf
// columns that must be read.
func (f *file) project(chosen ipcfile.FieldMask) (fields []*node, leaves []int) {
	root := (&node{children: f.fields}).project(chosen, &leaves)
	return root.children, leaves
}

// read returns an iterator over a row group in blocks of about 1 MiB, decoded on up to maxCores cores. Fields that
// are not chosen are null. Buffers are reused, so only the two most recent blocks are valid, and none is valid after
// release is called. keepsDictionary selects the fields whose dictionary pages are not expanded.
func (f *file) read(
	in io.ReaderAt, group int, chosen ipcfile.FieldMask, keepsDictionary func(field int) bool, maxCores int,
) (blocks iter.Seq2[[]arrow.Array, error], release func()) {
	fields, leaves := f.project(chosen)
	pages, done := f.openColumnChunks(in, group, leaves) // this may block, so acquire the buffers afterwards
	cores := 1
	if len(f.meta.RowGroups) < maxCores { // too few row groups to keep all cores busy
		cores = min(maxCores, len(leaves))
	}
	pooled := columnReaderPool.Get().(*[]*columnReader)
	for len(*pooled) < len(leaves) {
		*pooled = append(*pooled, new(columnReader))
	}
	columns := slices.Clone((*pooled)[:len(leaves)]) // lets the readers of a wider table be freed
	*pooled = columns
	bodies := make([]*[]byte, cores)
	size := 1.0
	for i := range bodies {
		bodies[i] = bodyPool.Get().(*[]byte)
	}
	stored := f.meta.RowGroups[group].Columns
	for i, leaf := range leaves {
		columns[i].reset(f.leaves[leaf], &pages[i], &stored[leaf].MetaData, bodies[i%cores])
		columns[i].kept.isEnabled, columns[i].kept.dictionary = false, nil
	}
	for i, n := range fields {
		if n != nil && len(n.children) == 0 && columns[n.leaf].canKeepIndices() {
			columns[n.leaf].kept.isEnabled = keepsDictionary(i)
		}
	}
	for i := range f.leaves { // count all leaves: types are inferred from the first block, which must not depend on the selection
		size += float64(max(stored[i].MetaData.TotalUncompressedSize, 0))
	}
	release = func() {
		defer done()
		for _, b := range bodies {
			bodyPool.Put(b)
		}
		for _, c := range columns {
			c.in.Reset(nil)
		}
		columnReaderPool.Put(pooled)
	}
	return func(yield func([]arrow.Array, error) bool) {
		left := f.numRows(group)
		limit := max(format.BlockBytes, len(f.leaves)<<10) // each block has a fixed overhead per column
		for rows := min(left, 1024, max(1, int(float64(left)*float64(limit)/size))); left > 0; {
			planned := rows
			var err error
			if left < f.numRows(group) { // the first block is short, and must not depend on the selection
				rows, err = limitRows(columns, rows)
			}
			if err != nil {
				yield(nil, fmt.Errorf("row group %d: %w", group, err))
				return
			}
			arrays, size, err := readFields(fields, columns, rows, cores)
			if err != nil {
				yield(nil, fmt.Errorf("row group %d: %w", group, err))
				return
			}
			if !yield(arrays, nil) {
				return
			}
			left -= rows
			rows = int(min(int64(left), 8*int64(planned), max(1, int64(rows)*int64(limit)/int64(max(size, rows)))))
		}
	}, release
}

// limitRows returns how many of the next rows can be read as one block. See columnReader.rowsBeforePlainPages.
func limitRows(columns []*columnReader, rows int) (int, error) {
	for _, c := range columns {
		err := ipcfile.Guard(func() (err error) {
			rows, err = c.rowsBeforePlainPages(rows)
			return err
		})
		if err != nil {
			return 0, fmt.Errorf("column %q: %w", strings.Join(c.column.Path(), "."), err)
		}
	}
	return rows, nil
}

// readFields decodes the given number of rows from columns, in parallel on the given number of cores. It returns one
// array per field, and the total size of the values in bytes. A nil field yields a null array.
func readFields(fields []*node, columns []*columnReader, rows, cores int) (arrays []arrow.Array, size int, err error) {
	err = parallel.For(context.Background(), cores, cores, func(_ context.Context, core int) error {
		for i := core; i < len(columns); i += cores { // these columns share one page buffer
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
		size += len(c.nonNull.data) + 8*len(c.kept.current) // an index becomes an int64 code
	}
	err = ipcfile.Guard(func() error {
		for _, n := range fields {
			if n == nil {
				arrays = append(arrays, nullArray(rows))
				continue
			}
			a := n.buildArray(columns)
			if a.Len() != rows {
				return fmt.Errorf("malformed row group: column %q has %d rows, expected %d", n.Name, a.Len(), rows)
			}
			arrays = append(arrays, a)
		}
		return nil
	})
	return arrays, size, err
}
