package shards

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/mmap"
	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
	"github.com/shardfeed/shardfeed/shards/internal/strips"
)

// Open opens a data set: a file, a directory, a pattern such as train/*.parquet, or a URL
// such as s3://bucket/train/ or hf://datasets/user/name. The caller closes the Table.
//
// Arrow files of this machine are mapped as they lie. In a directory, these are the files
// that end in .arrow, ordered by name. They must have the same columns. If there is an
// index.json beside a shard, the shard must match it, and must be listed. Open also maps what
// Dataset.save_to_disk of Python's datasets has written: the files that state.json lists, in
// that order.
//
// Other data is decoded into shards once, in Options.Cache, on all cores. Later calls and
// other processes use these. If the numbers of rows are known before, as in Parquet files,
// Open returns at once, and Read decodes what it needs first.
//
// Open doesn't read the rows of Arrow files, unless Options.Checksums is set. It reads the
// lengths of lists in lists, which must be the same.
func Open(path string, opts Options) (*Table, error) {
	if opts.Context == nil {
		opts.Context = context.Background()
	}
	if source.IsRemote(path) {
		root, err := cacheDir(opts.Cache)
		if err != nil {
			return nil, err
		}
		opts.Context = source.With(opts.Context, root, opts.Warn)
	}
	files, names, known, err := find(opts.Context, path)
	if err != nil {
		return nil, err
	}
	path = redact.Path(path) // from here on, it is only printed and stored
	if u := known.unlisted; len(u) > 0 && opts.Warn != nil {
		what := u[0].file
		if len(u) > 1 {
			what += fmt.Sprintf(" and %d more", len(u)-1)
		}
		opts.Warn(fmt.Sprintf("%s: not read, because not listed in %s: name such files in the path to read them", what, u[0].index))
	}
	if names == nil {
		return openDecoded(path, files, opts)
	}
	if err := errors.Join(known.missing(names)...); err != nil {
		return nil, err
	}
	if len(known.whole) > 0 {
		if err := oneSplit(path, names); err != nil {
			return nil, err
		}
	}
	t, err := openFiles(names, known, opts)
	if !errors.Is(err, ipcfile.ErrEncoding) || opts.Checksums {
		return t, err
	}
	// Some files are compressed, or have types that can't be read in place. Those with a
	// checksum were written by this package, so they must be damaged.
	if index, _ := known.beside(names[0]); index != nil {
		return nil, err
	}
	files = slices.DeleteFunc(files, func(f source.File) bool { return !slices.Contains(names, f.Name) })
	return openDecoded(path, files, opts)
}

// openFiles opens Arrow files.
func openFiles(names []string, known manifests, opts Options) (t *Table, err error) {
	t = &Table{opts: opts}
	if len(names)+len(known.originals) > maxFiles() {
		if t.space, err = mmap.NewSpace(names, maxFiles()/2); err != nil {
			return nil, fmt.Errorf("shards: %w", err)
		}
	}
	for _, name := range names {
		if err := t.add(name, known); err != nil {
			return nil, errors.Join(err, t.Close())
		}
	}
	t.fillBuckets()
	size := t.Bytes()
	// The system's read-ahead pays if the rows around a row stay in memory until they are
	// used. If rows are long, it delays the first ones by those around them: until each row
	// was read once, Read asks for exactly what it needs.
	if t.onDisk = size > memory(); t.onDisk {
		t.cold.Store(math.MaxInt64)
	} else if t.rows > 0 && size/int64(t.rows) >= long && t.space == nil {
		t.cold.Store(int64(t.rows))
	}
	if t.space != nil {
		t.space.ReadAhead = !t.onDisk
		if err := t.space.Clear(); err != nil { // so that all are mapped again, with ReadAhead
			return nil, errors.Join(fmt.Errorf("shards: %w", err), t.Close())
		}
		return t, nil
	}
	t.readAhead(t.cold.Load() == 0)
	return t, nil
}

// long is the size of a row from which on reading around it costs more than asking for it.
const long = 16 << 10

// readAhead turns the system's read-ahead on or off.
func (t *Table) readAhead(on bool) {
	for _, s := range t.shards {
		s.ReadAhead(on)
	}
}

// Tests replace these.
var (
	memory   = mmap.Memory
	maxFiles = mmap.MaxFiles
)

// opened counts the shards, so that those that are opened together have different numbers.
var opened atomic.Uint32

// add opens a shard, compares it with its manifest, and appends its rows.
func (t *Table) add(name string, known manifests) error {
	file, err := ipcfile.Open(name, t.space)
	if err != nil {
		return err
	}
	t.shards = append(t.shards, shard{File: file}) // now Close closes it
	s := &t.shards[len(t.shards)-1]
	columns, err := t.choose(file)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(columns, ipcfile.Column.Refs) {
		if err := file.SetOriginal(known.originals[filepath.Dir(name)]); err != nil {
			return err
		}
	}
	index, err := known.beside(name)
	if err != nil {
		return err
	}
	entry := index.Find(name)
	switch {
	case entry != nil:
		s.sum = checksum{entry.CRC32C, index.Path()}
		if known.originals == nil { // decoded shards were compared, and may have references
			err = compare(file, index, entry)
		}
		if err == nil && t.opts.Checksums {
			err = s.sum.check(context.Background(), name)
		}
	case t.opts.Checksums:
		err = file.Err(errors.New("it has no checksum: no " + manifest.Name + " beside it lists it"))
	case index != nil && known.whole[filepath.Dir(name)]:
		err = file.Err(fmt.Errorf("%s does not list it: remove one of the two", index.Path()))
	}
	if err != nil {
		return err
	}
	number := opened.Add(1)
	for k := range file.Batches() {
		values, rows, err := file.Values(k, columns)
		if null, ok := errors.AsType[*ipcfile.NullError](err); ok && null.Row >= 0 {
			null.Row += s.rows
			err = file.Err(errors.Unwrap(err)) // null.Row now counts from the start of the file
		}
		if err != nil {
			return err
		}
		if t.rows+rows < t.rows {
			return file.BatchErr(k, errors.New("the shards have more rows than an int can count"))
		}
		for i, of := range t.members {
			for _, k := range of {
				t.nulls[i] += values[k].Nulls
			}
		}
		if rows > 0 {
			r := record{first: t.rows, end: t.rows + rows, number: number, origin: &origin{file, k, values, packedNulls(columns, values)}}
			r.apart = len(r.nulls) > 0
			for _, p := range t.gather.parts {
				if p.packed {
					r.packed = strips.At(values[p.column].Data)
				}
				r.apart = r.apart || values[p.column].Converted != nil
			}
			t.records = append(t.records, r)
		}
		t.rows += rows
		s.rows += rows
	}
	if entry != nil && entry.Rows != s.rows {
		return file.Err(fmt.Errorf("it has %d rows, but %d in %s", s.rows, entry.Rows, index.Path()))
	}
	return nil
}

// small is the size of data that Open decodes at once. Tests change it.
var small = int64(256 << 20)

// openDecoded opens a data set that has to be decoded first.
func openDecoded(path string, files []source.File, opts Options) (*Table, error) {
	if opts.SkipBad > 0 {
		opts.Context = format.Skipping(opts.Context, skipping(opts))
	}
	d, err := openDataset(opts.Context, path, files, opts)
	if err != nil {
		return nil, err
	}
	t, err := d.openAll(opts)
	if !errors.Is(err, fs.ErrNotExist) {
		return t, d.explain(err)
	}
	budget, err := cachedir.Room(d.dir, d.bytes(), opts.CacheSize)
	if err != nil {
		return nil, err
	}
	columns, err := readDecoded(d.columnsDir())
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	if d.bytes() <= min(small, budget) {
		err := d.decodeAll(opts.Context, d.missing(), columns.types)
		if err != nil && !errors.Is(err, syscall.ENOSPC) { // the data is larger than it seemed
			return nil, fmt.Errorf("shards: %w", err)
		}
		if t, err = d.openAll(opts); !errors.Is(err, fs.ErrNotExist) { // another process may remove some
			return t, d.explain(err)
		}
	}
	t, err = d.open([]partInfo{{Dir: "columns", Rows: []int{0}}}, opts)
	if err != nil {
		return nil, d.explain(err)
	}
	t.set, t.pieces = d, newPieces(opts.Context, d, columns.types, opts)
	t.pieces.budget, t.pieces.spare = budget, budget/10
	if limit, _ := cachedir.Limit(opts.CacheSize); limit == 0 {
		_, size := cachedir.DiskFree(filepath.Dir(d.dir))
		t.pieces.spare = size / 10
	}
	t.rows = t.pieces.all[len(t.pieces.all)-1].end
	size := d.size()
	// Pieces come and go, so rows may always be on disk.
	if t.onDisk = true; size > memory() || size/int64(max(t.rows, 1)) >= long {
		t.cold.Store(math.MaxInt64)
	}
	return t, nil
}

// skipping returns a function that allows to leave out Options.SkipBad rows.
func skipping(opts Options) func(*format.RowError) error {
	var mu sync.Mutex
	seen := map[string]bool{}
	return func(bad *format.RowError) error {
		mu.Lock()
		defer mu.Unlock()
		if seen[bad.Error()] { // a part may be read again
			return nil
		}
		if len(seen) == opts.SkipBad {
			return fmt.Errorf("more than %d rows can't be read: %w", opts.SkipBad, bad)
		}
		if seen[bad.Error()] = true; opts.Skipped != nil {
			opts.Skipped(bad)
		}
		return nil
	}
}
