package mapped

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/histogram"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
)

// WriterConfig configures a Writer. shards.WriterConfig describes the first fields.
type WriterConfig struct {
	RowsPerShard, RowsPerBatch int
	Kinds                      map[string]string
	Classes                    map[string][]string
	Meanings                   map[string]string

	Volatile  bool     // whether the table can be made again, so that nothing is synced to disk
	Pack      bool     // whether small columns are stored side by side
	ByteLists bool     // see ipcfile.Options
	Refs      []string // columns of references: see format.Ref
	Index     []string // see Reader.Index
	Paths     ipcfile.Paths
	Typed     *ipcfile.Typed
	// Stores chooses the columns to store, unless it is nil. It doesn't affect the shard boundaries.
	Stores func(column string) bool
	// Finish is called with the complete files before their directory is renamed, unless it is nil.
	Finish func(dir string, shards []manifest.Shard) error
	// Take gets each full shard as a table of its own, unless it is nil. It removes that directory,
	// which lies beside the Writer's.
	Take func(dir string) error
}

// Writer writes a table to a directory: see shards.Writer.
type Writer struct {
	Config WriterConfig // all but Volatile may change until the first Write

	dir    string
	temp   *atomicdir.Dir    // nil after Close or Abort
	index  manifest.Manifest // its Schema is nil until the first Write
	sizes  []int             // of rows or items: see schema.Sizes
	ragged bool              // whether any column is
	err    error

	lengths histograms // has none if the table is volatile

	file                    *shardFile     // the current shard, or nil between shards
	pending                 []batch.Column // the current record batch
	null                    []ipcfile.Null // for each column
	shard, record           size           // of both, including pending rows
	shardLimit, recordLimit size

	formats map[string]traits.Format // by column: see RecordFormats
}

type size struct{ rows, bytes int }

func (s size) add(t size) size { return size{s.rows + t.rows, s.bytes + t.bytes} }

// reaches reports whether the rows or the bytes reach the limit.
func (s size) reaches(limit size) bool { return s.rows >= limit.rows || s.bytes >= limit.bytes }

// Create returns a Writer of a new table. The directory dir must not exist, or be empty.
func Create(dir string, cfg WriterConfig) (*Writer, error) {
	if err := disk.CheckOutput(dir); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	if cfg.RowsPerShard < 0 || cfg.RowsPerBatch < 0 {
		return nil, fmt.Errorf("shards: RowsPerShard (%d) and RowsPerBatch (%d) must not be negative",
			cfg.RowsPerShard, cfg.RowsPerBatch)
	}
	if info, err := os.Lstat(dir); err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return nil, fmt.Errorf("shards: %w: %s is a symbolic link; choose a different output path", fs.ErrExist, dir)
	} else if err == nil && !info.IsDir() {
		return nil, fmt.Errorf("shards: %w: %s is not a directory; choose a different output path", fs.ErrExist, dir)
	}
	if entries, err := os.ReadDir(dir); err == nil && len(entries) > 0 {
		return nil, fmt.Errorf("shards: %w: directory %s is not empty; choose a different output path", fs.ErrExist, dir)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("shards: %w", err)
	}
	dir, err := filepath.Abs(dir) // the process may change its directory before Close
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

// Dir returns the hidden directory that has the shards until Close.
func (w *Writer) Dir() string { return w.temp.Name }

// Write appends rows. null is nil if no column has nulls.
func (w *Writer) Write(columns []batch.Column, null []ipcfile.Null) error {
	return w.WriteJoined(columns, null, nil)
}

// WriteJoined is Write for blocks that were joined, and end before the rows in ends. Shards end where
// they would if each block had its own call.
func (w *Writer) WriteJoined(columns []batch.Column, null []ipcfile.Null, ends []int) error {
	if err := w.check(columns); err != nil {
		return err
	}
	all := sizeOf(columns)
	endsShard := w.shard.add(all).reaches(w.shardLimit)
	if w.Config.Volatile && !endsShard && len(columns) >= wide && all.bytes >= len(columns)*columnBytes/4 {
		w.err = w.writeBatch(columns, null, all)
		return w.err
	}
	if !endsShard || len(ends) < 2 {
		return w.write(columns, null)
	}
	first := 0
	for _, end := range ends {
		if err := w.write(w.slice(columns, null, first, end)); err != nil {
			return err
		}
		first = end
	}
	return nil
}

// wide is the number of columns from which on the time for each column outweighs that for its rows.
const wide = 1024

func sizeOf(columns []batch.Column) size {
	all := size{rows: columns[0].Rows}
	for i := range columns {
		all.bytes += len(columns[i].Data)
	}
	return all
}

// slice returns a copy of the rows from first to end-1.
func (w *Writer) slice(columns []batch.Column, null []ipcfile.Null, first, end int) ([]batch.Column, []ipcfile.Null) {
	some, someNull := make([]batch.Column, len(columns)), make([]ipcfile.Null, len(columns))
	for i := range columns {
		c := &columns[i]
		some[i].Field = c.Field
		if c.Ragged() {
			some[i].Offsets = []int32{0}
		}
		appendRows(&some[i], c, w.sizes[i], first, end-first)
		if null != nil && null[i].Rows != nil {
			someNull[i].Rows = null[i].Rows[first:end]
		}
		if null != nil && null[i].Values != nil {
			someNull[i].Values = null[i].Values[valuesBefore(c, first):valuesBefore(c, end)]
		}
	}
	return some, someNull
}

// write writes a block. It decides the shard boundaries, so saved positions depend on its rules.
func (w *Writer) write(columns []batch.Column, null []ipcfile.Null) error {
	withValues := slices.ContainsFunc(null, func(n ipcfile.Null) bool { return n.Values != nil })
	all := sizeOf(columns)
	// Such rows stay in one shard. They are their own record batch, unless their columns are short.
	together := w.Config.Volatile && (256<<10 <= all.bytes && all.bytes <= 8<<20 || withValues)
	if together && (withValues || all.bytes >= len(columns)*columnBytes/4) {
		w.err = w.writeBatch(columns, null, all)
		return w.err
	}
	for done, rows := 0, columns[0].Rows; done < rows; {
		n := min(rows-done, w.recordLimit.rows-w.record.rows, w.shardLimit.rows-w.shard.rows)
		if together {
			n = rows
		} else if w.ragged && (w.record.add(all).reaches(w.recordLimit) || w.shard.add(all).reaches(w.shardLimit)) {
			n = 1 // any row may reach a limit in bytes
		}
		added := size{rows: n}
		for i := range columns {
			added.bytes += appendRows(&w.pending[i], &columns[i], w.sizes[i], done, n)
			if null != nil && null[i].Rows != nil {
				rows := &w.null[i].Rows
				*rows = append(extend(*rows, w.record.rows), null[i].Rows[done:done+n]...)
			}
			if null != nil && null[i].Values != nil {
				more := null[i].Values[valuesBefore(&columns[i], done):valuesBefore(&columns[i], done+n)]
				w.null[i].Values = append(extend(w.null[i].Values, valuesBefore(&w.pending[i], w.record.rows)), more...)
			}
		}
		done += n
		w.record, w.shard = w.record.add(added), w.shard.add(added)
		full := w.shard.reaches(w.shardLimit)
		if full || w.record.reaches(w.recordLimit) {
			w.err = w.flush()
		}
		if full && w.err == nil {
			w.err = w.finish()
		}
		if w.err != nil {
			return w.err
		}
	}
	return nil
}

// Copy appends the rows step.Samples of another table, with their nulls.
func (w *Writer) Copy(ctx context.Context, from Reader, step batch.Step) error {
	return w.CopyWith(ctx, from, step, nil, nil)
}

// CopyWith is Copy with Config.Meanings, and with the exact columns that a function returns for the others.
func (w *Writer) CopyWith(ctx context.Context, from Reader, step batch.Step, meanings func() (map[string]string, error), exact func([]batch.Column) ([]batch.Column, error)) error {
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
	more, err := exact(columns)
	if err != nil {
		return err
	}
	if w.index.Schema == nil {
		for _, c := range more {
			w.Config.Kinds[c.Name] = string(ipcfile.Text)
		}
	}
	if null != nil {
		null = append(null, make([]ipcfile.Null, len(more))...)
	}
	return w.Write(append(columns, more...), null)
}

// manifestOf returns the index.json for shards with these columns. It lists neither exact nor typed ones.
func (w *Writer) manifestOf(fields []batch.Field, shards []manifest.Shard) manifest.Manifest {
	index := manifest.Manifest{Schema: []batch.Field{}, Shards: shards}
	for _, f := range fields {
		if m := value.ParseMeaning(w.Config.Meanings[f.Name]); m.Typed {
			index.Version = manifest.Typed
		} else if !m.Exact {
			index.Schema = append(index.Schema, f)
		}
	}
	return index
}

// writeBatch writes the rows, which have the given size, as a record batch, without
// another copy.
func (w *Writer) writeBatch(columns []batch.Column, null []ipcfile.Null, added size) error {
	if err := w.flush(); err != nil {
		return err
	}
	w.shard = w.shard.add(added)
	if err := w.file.Write(columns, null); err != nil || !w.shard.reaches(w.shardLimit) {
		return err
	}
	return w.finish()
}

// columnBytes is the size that a column should have in a record batch of the cache. Each batch
// takes time for each column.
const columnBytes = 1 << 10

// maxBytes limits record batches with ragged columns, and ragged rows: Arrow counts
// their items by an int32.
const maxBytes = 1 << 30

// setFields sets the columns of the table, and the size of shards and record batches.
func (w *Writer) setFields(fields []batch.Field) {
	w.index.Schema = fields
	w.sizes, w.ragged = schema.Sizes(fields)
	w.null = make([]ipcfile.Null, len(fields))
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
		case w.ragged:
			return size{math.MaxInt, bytes}
		}
		return size{max(1, bytes/row), math.MaxInt}
	}
	record := 1 << 20
	if w.Config.Volatile {
		record = max(record, len(fields)*columnBytes)
	}
	w.shardLimit, w.recordLimit = limit(w.Config.RowsPerShard, 128<<20), limit(w.Config.RowsPerBatch, record)
	if w.ragged {
		w.recordLimit.bytes = min(w.recordLimit.bytes, maxBytes)
	}
}

// appendRows appends n rows of src, from row first on, to dst, and returns their
// size in bytes. Rows or items have the given size.
func appendRows(dst, src *batch.Column, size, first, n int) int {
	begin, end := first, first+n
	if dst.Ragged() {
		begin, end = int(src.Offsets[first]), int(src.Offsets[first+n])
		for _, offset := range src.Offsets[first+1 : first+n+1] {
			dst.Offsets = append(dst.Offsets, dst.Offsets[dst.Rows]+offset-int32(begin))
		}
	}
	data := src.Data[begin*size : end*size]
	dst.Rows, dst.Data = dst.Rows+n, append(dst.Data, data...)
	return len(data)
}

// flush writes the pending record batch to the current shard.
func (w *Writer) flush() (err error) {
	if w.file == nil {
		if w.file, err = w.createShard(w.openShard(), w.fileOptions()); err != nil {
			return err
		}
	}
	if w.record.rows == 0 {
		return nil
	}
	w.completeNulls()
	if !w.Config.Volatile {
		w.lengths.add(w.pending, w.Config.Kinds)
	}
	err = w.file.Write(w.pending, w.null)
	clear(w.null)
	for i := range w.pending {
		c := &w.pending[i]
		c.Rows, c.Data = 0, c.Data[:0]
		if c.Ragged() {
			c.Offsets = c.Offsets[:1]
		}
	}
	w.record = size{}
	return err
}

// openShard returns the file of the current shard.
func (w *Writer) openShard() string {
	return filepath.Join(w.temp.Name, ShardName(len(w.index.Shards)))
}

func (w *Writer) fileOptions() ipcfile.Options {
	c := w.Config
	opts := ipcfile.Options{Kinds: map[string]ipcfile.Kind{}, Classes: c.Classes, Volatile: c.Volatile, Pack: c.Pack, ByteLists: c.ByteLists, Refs: c.Refs, Index: c.Index, Paths: c.Paths, Meanings: w.meaningsWithFormats(), Typed: c.Typed}
	for name, kind := range c.Kinds {
		opts.Kinds[name] = ipcfile.Kind(kind)
	}
	return opts
}

// completeNulls extends the nulls of each column that has some to all pending rows.
func (w *Writer) completeNulls() {
	for i, null := range w.null {
		if null.Rows != nil {
			w.null[i].Rows = extend(null.Rows, w.record.rows)
		}
		if null.Values != nil {
			w.null[i].Values = extend(null.Values, valuesBefore(&w.pending[i], w.record.rows))
		}
	}
}

// ShardName returns the file name of a shard.
func ShardName(i int) string { return fmt.Sprintf("part-%05d.arrow", i) }

// finish closes the current shard.
func (w *Writer) finish() error {
	bytes, crc, err := w.file.Close()
	if err != nil {
		return err
	}
	w.index.Shards = append(w.index.Shards, manifest.Shard{Name: ShardName(len(w.index.Shards)), Rows: w.shard.rows, Bytes: bytes, CRC32C: manifest.Checksum(crc)})
	w.lengths.finish(w.index.Shards[len(w.index.Shards)-1])
	w.file, w.shard = nil, size{}
	if w.Config.Take == nil {
		return nil
	}
	if err := w.handOver(len(w.index.Shards) - 1); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

// handOver makes a table of shard i, and gives it to Config.Take.
func (w *Writer) handOver(i int) error {
	dir, name := fmt.Sprintf("%s-%d", w.dir, i), w.index.Shards[i].Name
	if err := os.Mkdir(dir, 0o777); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(w.temp.Name, name), filepath.Join(dir, name)); err != nil {
		return err
	}
	index := w.manifestOf(w.index.Schema, w.index.Shards[i:])
	if err := errors.Join(index.Write(dir, false), histogram.Write(dir, w.lengths.done[i:])); err != nil {
		return err
	}
	return w.Config.Take(dir)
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
	if w.err == nil && (w.shard.rows > 0 || len(w.index.Shards) == 0) { // even an empty table has a shard
		if w.err = w.flush(); w.err == nil {
			w.err = w.finish()
		}
	}
	if w.err != nil {
		return w.err
	}
	w.index = w.manifestOf(elementsAt(w.index.Schema, w.stored()), w.index.Shards)
	err := errors.Join(w.index.Write(w.temp.Name, !w.Config.Volatile), histogram.Write(w.temp.Name, w.lengths.done))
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

// Abort removes all files of the Writer. After Close it does nothing.
func (w *Writer) Abort() error {
	if w.temp == nil {
		return nil
	}
	if w.file != nil {
		w.file.Abort()
		w.file = nil
	}
	if w.err == nil {
		w.err = errors.New("shards: the writer was aborted")
	}
	err := w.temp.Remove()
	w.temp = nil
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}
