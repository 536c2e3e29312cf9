package mapped

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/columns/classfile"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/value"
)

// WriterConfig configures a Writer. The first group of fields is documented in shards.WriterConfig.
type WriterConfig struct {
	RowsPerShard, RowsPerBatch int
	Kinds                      map[string]string
	Classes                    map[string][]string
	Meanings                   map[string]string

	Volatile  bool     // skip syncing to disk, because the table can be regenerated
	Pack      bool     // interleave small columns row by row
	ByteLists bool     // see ipcfile.Options
	Refs      []string // columns that store references to other files; see format.Ref
	Index     []string // see Reader.Index
	Paths     ipcfile.Paths
	Typed     *ipcfile.Typed
	// ShouldStore, if not nil, selects the columns to write. It does not affect the shard boundaries.
	ShouldStore func(column string) bool
	// Finish, if not nil, is called after all files are complete, and before their directory is renamed.
	Finish func(dir string, shards []manifest.Shard) error
	// OnShard, if not nil, receives each completed shard as a separate table in dir, a sibling of the Writer's
	// directory. It is responsible for removing dir.
	OnShard func(dir string) error
}

// Writer writes a table to a directory: see shards.Writer.
type Writer struct {
	Config WriterConfig // all fields except Volatile may be changed before the first Write

	dir       string
	temp      *atomicdir.Dir    // nil after Close or Abort
	index     manifest.Manifest // its Schema is nil until the first Write
	sizes     []int             // bytes per row or list item for each column; see schema.Sizes
	hasRagged bool              // whether any column has variable-length rows
	err       error

	lengths histograms // row length histograms; not collected if Config.Volatile is set

	file                    *shardFile     // the current shard, or nil between shards
	pending                 []batch.Column // the current record batch
	pendingNulls            []ipcfile.Null // null masks for each pending column
	shardSize, recordSize   size           // sizes of the current shard and record batch, including pending rows
	shardLimit, recordLimit size

	formats map[string]traits.Format // source file format by column name; see RecordFormats
	hashes  map[string]string        // hash type by column name; see RecordFormats
}

type size struct{ rows, bytes int }

func (s size) add(t size) size { return size{s.rows + t.rows, s.bytes + t.bytes} }

// reaches reports whether either the row count or the byte count of s has reached limit.
func (s size) reaches(limit size) bool { return s.rows >= limit.rows || s.bytes >= limit.bytes }

// Create returns a Writer for a new table in dir, which must be empty or not exist.
func Create(dir string, cfg WriterConfig) (*Writer, error) {
	if err := disk.CheckOutput(dir); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	if cfg.RowsPerShard < 0 || cfg.RowsPerBatch < 0 {
		return nil, fmt.Errorf("shards: RowsPerShard (%d) and RowsPerBatch (%d) must not be negative",
			cfg.RowsPerShard, cfg.RowsPerBatch)
	}
	if info, err := os.Lstat(dir); err == nil && info.Mode()&fs.ModeSymlink != 0 { // ReadDir reports other errors
		return nil, fmt.Errorf("shards: %w: %s is a symbolic link; choose a different output path", fs.ErrExist, dir)
	} else if err == nil && !info.IsDir() {
		return nil, fmt.Errorf("shards: %w: %s is not a directory; choose a different output path", fs.ErrExist, dir)
	}
	if entries, err := os.ReadDir(dir); err == nil && len(entries) > 0 {
		return nil, fmt.Errorf("shards: %w: directory %s is not empty; choose a different output path", fs.ErrExist, dir)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("shards: %w", err)
	}
	dir, err := slashpath.Abs(dir) // the working directory may change before Close
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	temp, err := atomicdir.New(dir)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	temp.Volatile = cfg.Volatile
	return &Writer{Config: cfg, dir: dir, temp: temp}, nil
}

// Dir returns the hidden temporary directory that holds the shards until Close.
func (w *Writer) Dir() string { return w.temp.Name }

// Write appends rows. null is nil if no column has nulls.
func (w *Writer) Write(columns []batch.Column, null []ipcfile.Null) error {
	return w.WriteJoined(columns, null, nil)
}

// WriteJoined is like Write, but for rows that were concatenated from several blocks. ends holds the exclusive end
// row of each block. The shard boundaries are the same as if each block had been written separately.
func (w *Writer) WriteJoined(columns []batch.Column, null []ipcfile.Null, ends []int) error {
	if err := w.prepareWrite(columns); err != nil {
		return err
	}
	total := sizeOf(columns)
	endsShard := w.shardSize.add(total).reaches(w.shardLimit)
	isWideAndLarge := len(columns) >= wideTableColumns && total.bytes >= len(columns)*columnBytes/4
	if w.Config.Volatile && !endsShard && isWideAndLarge {
		w.err = w.writeUnbuffered(columns, null, total)
		return w.err
	}
	if !endsShard || len(ends) < 2 {
		return w.writeBlock(columns, null)
	}
	first := 0
	for _, end := range ends {
		block, blockNulls, err := w.sliceRows(columns, null, first, end)
		if err != nil {
			w.err = err
			return err
		}
		if err := w.writeBlock(block, blockNulls); err != nil {
			return err
		}
		first = end
	}
	return nil
}

// wideTableColumns is the number of columns at which per-column overhead starts to outweigh the cost of copying the
// rows.
const wideTableColumns = 1024

func sizeOf(columns []batch.Column) size {
	total := size{rows: columns[0].Rows}
	for i := range columns {
		total.bytes += len(columns[i].Data)
	}
	return total
}

// sliceRows returns a copy of rows [first, end) of columns, and the corresponding slices of the null masks.
func (w *Writer) sliceRows(columns []batch.Column, null []ipcfile.Null, first, end int) ([]batch.Column, []ipcfile.Null, error) {
	sliced, slicedNulls := make([]batch.Column, len(columns)), make([]ipcfile.Null, len(columns))
	for i := range columns {
		c := &columns[i]
		sliced[i].Field = c.Field
		if c.Ragged() {
			sliced[i].Offsets = []int32{0}
		}
		if _, err := appendRows(&sliced[i], c, w.sizes[i], first, end-first); err != nil {
			return nil, nil, err
		}
		if null != nil && null[i].Rows != nil {
			slicedNulls[i].Rows = null[i].Rows[first:end]
		}
		if null != nil && null[i].Values != nil {
			slicedNulls[i].Values = null[i].Values[valuesBefore(c, first):valuesBefore(c, end)]
		}
	}
	return sliced, slicedNulls, nil
}

// writeBlock appends the rows in columns, starting a new record batch or shard whenever a size limit is reached.
// Saved iterator states depend on the shard boundaries, so these rules must not change.
func (w *Writer) writeBlock(columns []batch.Column, null []ipcfile.Null) error {
	hasNullValues := slices.ContainsFunc(null, func(n ipcfile.Null) bool { return n.Values != nil })
	total := sizeOf(columns)
	// A block that meets this condition is never split across shards. It becomes a separate record batch unless its
	// columns are short.
	keepTogether := w.Config.Volatile && (256<<10 <= total.bytes && total.bytes <= 8<<20 || hasNullValues)
	if keepTogether && (hasNullValues || total.bytes >= len(columns)*columnBytes/4) {
		w.err = w.writeUnbuffered(columns, null, total)
		return w.err
	}
	for done, rows := 0, columns[0].Rows; done < rows; {
		n := min(rows-done, w.recordLimit.rows-w.recordSize.rows, w.shardLimit.rows-w.shardSize.rows)
		if keepTogether {
			n = rows
		} else if w.hasRagged && (w.recordSize.add(total).reaches(w.recordLimit) || w.shardSize.add(total).reaches(w.shardLimit)) {
			n = w.rowsUntilFull(columns, done, n)
		}
		added := size{rows: n}
		for i := range columns {
			bytes, err := appendRows(&w.pending[i], &columns[i], w.sizes[i], done, n)
			if err != nil {
				w.err = err
				return err
			}
			added.bytes += bytes
			if null != nil && null[i].Rows != nil {
				rows := &w.pendingNulls[i].Rows
				*rows = append(padMask(*rows, w.recordSize.rows), null[i].Rows[done:done+n]...)
			}
			if null != nil && null[i].Values != nil {
				more := null[i].Values[valuesBefore(&columns[i], done):valuesBefore(&columns[i], done+n)]
				w.pendingNulls[i].Values = append(padMask(w.pendingNulls[i].Values, valuesBefore(&w.pending[i], w.recordSize.rows)), more...)
			}
		}
		done += n
		w.recordSize, w.shardSize = w.recordSize.add(added), w.shardSize.add(added)
		full := w.shardSize.reaches(w.shardLimit)
		if full || w.recordSize.reaches(w.recordLimit) {
			w.err = w.flush()
		}
		if full && w.err == nil {
			w.err = w.finishShard()
		}
		if w.err != nil {
			return w.err
		}
	}
	return nil
}

// rowsUntilFull returns how many of the n rows of columns that start at first belong to the current record batch: all
// up to and including the row that reaches the byte limit of the record batch or the shard.
func (w *Writer) rowsUntilFull(columns []batch.Column, first, n int) int {
	room := min(w.recordLimit.bytes-w.recordSize.bytes, w.shardLimit.bytes-w.shardSize.bytes)
	return 1 + sort.Search(n-1, func(last int) bool {
		bytes := 0
		for i := range columns {
			items := last + 1
			if c := &columns[i]; c.Ragged() {
				items = int(c.Offsets[first+last+1] - c.Offsets[first])
			}
			bytes += items * w.sizes[i]
		}
		return bytes >= room
	})
}

// Copy appends the rows listed in step.Samples from another table, preserving nulls.
func (w *Writer) Copy(ctx context.Context, from Reader, step batch.Step) error {
	return w.CopyWith(ctx, from, step, nil, nil)
}

// CopyWith is like Copy, with two optional callbacks. meanings provides Config.Meanings before the first write. exact
// receives the copied columns and returns additional columns that preserve their original values; see
// value.Meaning.Exact.
func (w *Writer) CopyWith(
	ctx context.Context, from Reader, step batch.Step,
	meanings func() (map[string]string, error),
	exact func([]batch.Column) ([]batch.Column, error),
) error {
	b, null, err := from.ReadNulls(ctx, step)
	if err != nil {
		return err
	}
	defer b.Release()
	if w.index.Schema == nil {
		w.Config.Kinds, w.Config.Classes = map[string]string{}, map[string][]string{}
		w.Config.Index, w.Config.Paths = from.Index(), from.Paths()
		if meanings != nil {
			if w.Config.Meanings, err = meanings(); err != nil {
				return err
			}
		}
		for _, c := range from.Columns() {
			w.Config.Kinds[c.Name], w.Config.Classes[c.Name] = c.Kind, c.Classes
		}
	}
	columns := make([]batch.Column, len(from.Fields()))
	for i := range columns {
		columns[i] = b.Layout.At(b.Slab, i)
	}
	if exact == nil {
		return w.Write(columns, null)
	}
	exactColumns, err := exact(columns)
	if err != nil {
		return err
	}
	if w.index.Schema == nil {
		for _, c := range exactColumns {
			w.Config.Kinds[c.Name] = string(ipcfile.Text)
		}
	}
	if null != nil {
		null = append(null, make([]ipcfile.Null, len(exactColumns))...)
	}
	return w.Write(append(columns, exactColumns...), null)
}

// buildManifest returns the manifest (index.json) for the given fields and shards. Its schema omits columns whose
// value.Meaning annotation has Typed or Exact set.
func (w *Writer) buildManifest(fields []batch.Field, shards []manifest.Shard) manifest.Manifest {
	index := manifest.Manifest{Schema: []batch.Field{}, Shards: shards}
	for _, f := range fields {
		if m := value.ParseMeaning(w.Config.Meanings[f.Name]); m.Typed {
			index.Version = manifest.VersionTyped
		} else if !m.Exact {
			index.Schema = append(index.Schema, f)
		}
	}
	return index
}

// writeUnbuffered flushes any pending rows, and then writes columns directly as one record batch, which avoids a
// copy. added is the size of columns. It closes the shard if it is now full.
func (w *Writer) writeUnbuffered(columns []batch.Column, null []ipcfile.Null, added size) error {
	if err := w.flush(); err != nil {
		return err
	}
	w.shardSize = w.shardSize.add(added)
	if err := w.file.Write(columns, null); err != nil || !w.shardSize.reaches(w.shardLimit) {
		return err
	}
	return w.finishShard()
}

// columnBytes is the target number of bytes per column in a record batch of a cache file. It amortizes the fixed cost
// that each column adds to each record batch.
const columnBytes = 1 << 10

// maxRaggedBytes is the size limit for a variable-length row, and for a record batch with variable-length columns. It
// is needed because Arrow's offsets are int32.
const maxRaggedBytes = 1 << 30

// setFields sets the table's schema, and computes the size limits for shards and record batches.
func (w *Writer) setFields(fields []batch.Field) {
	w.index.Schema = fields
	w.sizes, w.hasRagged = schema.Sizes(fields)
	w.pendingNulls = make([]ipcfile.Null, len(fields))
	row := 0
	for i, f := range fields {
		c := batch.Column{Field: f}
		if f.Ragged() {
			c.Offsets = []int32{0}
		}
		w.pending = append(w.pending, c)
		row += w.sizes[i]
	}
	limit := func(rows, bytes int) size {
		switch {
		case rows > 0:
			return size{rows, math.MaxInt}
		case w.hasRagged:
			return size{math.MaxInt, bytes}
		}
		return size{max(1, bytes/row), math.MaxInt}
	}
	record := 1 << 20
	if w.Config.Volatile {
		record = max(record, len(fields)*columnBytes)
	}
	w.shardLimit, w.recordLimit = limit(w.Config.RowsPerShard, 128<<20), limit(w.Config.RowsPerBatch, record)
	if w.hasRagged {
		w.recordLimit.bytes = min(w.recordLimit.bytes, maxRaggedBytes)
	}
}

// appendRows appends rows [first, first+n) of src to dst, and returns the number of bytes appended. size is the
// number of bytes per row, or per list item in a variable-length column.
func appendRows(dst, src *batch.Column, size, first, n int) (bytes int, err error) {
	begin, end := first, first+n
	if dst.Ragged() {
		begin, end = int(src.Offsets[first]), int(src.Offsets[first+n])
		for _, offset := range src.Offsets[first+1 : first+n+1] {
			dst.Offsets = append(dst.Offsets, dst.Offsets[dst.Rows]+offset-int32(begin))
		}
	}
	data := src.Data[begin*size : end*size]
	dst.Rows += n
	if dst.Data, err = memory.Append(dst.Data, data...); err != nil {
		return 0, fmt.Errorf("cannot write column %q: %w", src.Name, err)
	}
	return len(data), nil
}

// flush writes the pending record batch to the current shard.
func (w *Writer) flush() (err error) {
	if w.file == nil {
		if w.file, err = w.createShard(w.currentShardPath(), w.fileOptions()); err != nil {
			return err
		}
	}
	if w.recordSize.rows == 0 {
		return nil
	}
	w.padNullMasks()
	if !w.Config.Volatile {
		w.lengths.add(w.pending, w.Config.Kinds)
	}
	err = w.file.Write(w.pending, w.pendingNulls)
	clear(w.pendingNulls)
	for i := range w.pending {
		c := &w.pending[i]
		c.Rows, c.Data = 0, c.Data[:0]
		if c.Ragged() {
			c.Offsets = c.Offsets[:1]
		}
	}
	w.recordSize = size{}
	return err
}

// currentShardPath returns the path of the shard file that is being written.
func (w *Writer) currentShardPath() string {
	return slashpath.Join(w.temp.Name, ShardName(len(w.index.Shards)))
}

func (w *Writer) fileOptions() ipcfile.Options {
	c := w.Config
	opts := ipcfile.Options{
		Kinds:     map[string]ipcfile.Kind{},
		Classes:   c.Classes,
		Volatile:  c.Volatile,
		Pack:      c.Pack,
		ByteLists: c.ByteLists,
		Refs:      c.Refs,
		Index:     c.Index,
		Paths:     c.Paths,
		Meanings:  w.meaningsWithFormats(),
		Typed:     c.Typed,
	}
	for name, kind := range c.Kinds {
		opts.Kinds[name] = ipcfile.Kind(kind)
	}
	return opts
}

// padNullMasks extends each non-nil null mask to cover all pending rows.
func (w *Writer) padNullMasks() {
	for i, null := range w.pendingNulls {
		if null.Rows != nil {
			w.pendingNulls[i].Rows = padMask(null.Rows, w.recordSize.rows)
		}
		if null.Values != nil {
			w.pendingNulls[i].Values = padMask(null.Values, valuesBefore(&w.pending[i], w.recordSize.rows))
		}
	}
}

// ShardName returns the file name of shard i.
func ShardName(i int) string { return fmt.Sprintf("part-%05d.arrow", i) }

// finishShard closes the current shard file, adds it to the manifest, and passes it to Config.OnShard if that is set.
func (w *Writer) finishShard() error {
	bytes, crc, err := w.file.Close()
	if err != nil {
		return err
	}
	w.index.Shards = append(w.index.Shards, manifest.Shard{
		Name:   ShardName(len(w.index.Shards)),
		Rows:   w.shardSize.rows,
		Bytes:  bytes,
		CRC32C: manifest.FormatChecksum(crc),
	})
	w.lengths.finish(w.index.Shards[len(w.index.Shards)-1])
	w.file, w.shardSize = nil, size{}
	if w.Config.OnShard == nil {
		return nil
	}
	if err := w.exportShard(len(w.index.Shards) - 1); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

// exportShard moves shard i into a new directory, writes a manifest to make it a standalone table, and passes the
// directory to Config.OnShard.
func (w *Writer) exportShard(i int) error {
	dir, name := fmt.Sprintf("%s-%d", w.dir, i), w.index.Shards[i].Name
	if err := os.Mkdir(dir, 0o777); err != nil {
		return err
	}
	if err := disk.Rename(slashpath.Join(w.temp.Name, name), slashpath.Join(dir, name)); err != nil {
		return err
	}
	index := w.buildManifest(w.index.Schema, w.index.Shards[i:])
	if err := errors.Join(index.Write(dir, false), histogram.Write(dir, w.lengths.finished[i:]), w.writeClassFile(dir)); err != nil {
		return err
	}
	return w.Config.OnShard(dir)
}

// writeClassFile stores the class names in dir if they don't fit in the shards.
func (w *Writer) writeClassFile(dir string) error {
	content, err := w.fileOptions().ClassFile()
	if err != nil {
		return err
	}
	return classfile.Write(dir, content)
}

// Close completes the table, and renames the directory to its final name.
func (w *Writer) Close() error {
	if w.temp == nil {
		return w.err
	}
	defer w.Abort()
	if w.err == nil && w.index.Schema == nil {
		w.err = errors.New("shards: Close called before Write; to write an empty table, call Write with empty columns")
	}
	if w.err == nil && (w.shardSize.rows > 0 || len(w.index.Shards) == 0) { // even an empty table has a shard
		if w.err = w.flush(); w.err == nil {
			w.err = w.finishShard()
		}
	}
	if w.err != nil {
		return w.err
	}
	w.index = w.buildManifest(elementsAt(w.index.Schema, w.storedColumns()), w.index.Shards)
	err := errors.Join(w.index.Write(w.temp.Name, !w.Config.Volatile), histogram.Write(w.temp.Name, w.lengths.finished), w.writeClassFile(w.temp.Name))
	if err == nil && w.Config.Finish != nil {
		err = w.Config.Finish(w.temp.Name, w.index.Shards)
	}
	if err == nil {
		err = w.temp.Rename(w.dir)
	}
	if err != nil {
		w.err = fmt.Errorf("shards: %w", err)
		return w.err
	}
	w.temp = nil
	return nil
}

// Stop closes the unfinished shard, and rejects further writes. The files remain until Abort is called.
func (w *Writer) Stop() {
	if w.file != nil {
		w.file.Abort()
		w.file = nil
	}
	if w.err == nil {
		w.err = errors.New("shards: the writer was aborted")
	}
}

// Abort removes the Writer's temporary directory and its files. It does nothing after Close.
func (w *Writer) Abort() error {
	if w.temp == nil {
		return nil
	}
	w.Stop()
	err := w.temp.Remove()
	w.temp = nil
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}
