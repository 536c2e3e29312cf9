package mapped

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
	"github.com/shardfeed/shardfeed/shards/internal/source"
	"github.com/shardfeed/shardfeed/shards/internal/strips"
)

// Options configure a Table. shards.Options describes the fields.
type Options struct {
	schema.Selection
	ClassFolders bool                  // whether the images come from a folder for each class
	Photos       []string              // the columns whose images have come from one
	OneLength    []string              // see ipcfile.File.OneLength
	Order        func(a, b string) int // sorts the columns that the user hasn't named; nil keeps the stored order
	Checksums    bool
	Alloc        batch.Allocator
	Types        map[string]string       // that the columns should have
	Categories   []string                // the columns that have become codes
	Warn         func(messages []string) // may be nil
	// InSparse says that the table belongs to a Sparse one. It maps all its shards, since its owner
	// limits the mappings.
	InSparse bool
	// Archive says that each row is a sample of a tar archive, whose nulls are files that it lacks.
	// With SkipBad, such a row fails when it is read, and Open doesn't.
	Archive, SkipBad bool

	counting bool // whether all nulls are allowed: see allNulls
}

// Files are the shards of a table.
type Files struct {
	Names   []string
	Indexes manifest.Set
	// Raw is nil, or describes each of the files, which then aren't Arrow files.
	Raw []ipcfile.Raw
	// Originals are the files that decoded shards may refer to, by the shards' directory.
	// It is nil for other shards.
	Originals map[string]source.File
	// Folder has the files that the shards refer to instead, if it isn't nil.
	Folder *source.Folder
	// Prepare may change the columns of each file before they are chosen. It may be nil.
	Prepare func(*ipcfile.File) error
	// Check may refuse the columns that are chosen from a file. It may be nil.
	Check func(file string, columns []ipcfile.Column) error

	// Partial leaves out the typed columns of our shards that can't be read in place: see Table.Rest.
	Partial bool

	inMemory func() (*ipcfile.File, error) // opens the only file, if it isn't on a disk: see OpenRecords
}

// open opens file i.
func (f Files) open(ctx context.Context, i int, space *mmap.Space) (*ipcfile.File, error) {
	switch {
	case f.inMemory != nil:
		return f.inMemory()
	case f.Raw != nil:
		return ipcfile.OpenRaw(ctx, f.Raw[i], space)
	}
	return ipcfile.Open(ctx, f.Names[i], space)
}

// Open opens Arrow files. The table outlives ctx, and keeps its inflight.Limiter.
func Open(ctx context.Context, files Files, opts Options) (t *Table, err error) {
	t = &Table{opts: opts, requests: inflight.Of(ctx), copies: source.CopiesOf(ctx)}
	ctx = context.WithoutCancel(ctx)
	if files.Originals == nil && files.inMemory == nil { // nobody rewrites the files of the cache
		inflight.TakeFaults() // earlier faults say nothing about these files
		t.watch = newWatch(len(files.Names))
	} else {
		ctx = inflight.Of(context.Background()).In(context.Background()) // and its requests say nothing about the data's storage
	}
	if err := t.addAll(ctx, files); err != nil {
		closed := t.Close()
		return nil, errors.Join(allNulls(ctx, err, files, opts), closed)
	}
	t.fillBuckets()
	size := t.Bytes()
	if files.Folder != nil { // its files aren't mapped
		size = t.ShardBytes()
	}
	// The system's read-ahead pays if the rows around a row stay in memory until they are
	// used.
	if t.onDisk = size > Memory(); t.onDisk {
		t.cold.Store(alwaysCold)
	} else if files.inMemory == nil {
		t.cold.Store(probing)
	}
	if t.space != nil {
		t.space.ReadAhead = !t.onDisk
		return t, nil
	}
	t.readAhead(!t.onDisk)
	t.allowHugePages()
	return t, nil
}

// addAll opens the shards. It leaves those of a Space unmapped, so that they get its ReadAhead later.
func (t *Table) addAll(ctx context.Context, files Files) error {
	t.mu.Lock() // other tables may trim its Space
	defer t.mu.Unlock()
	if err := t.takeMappings(files); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	atOnce := openedAtOnce
	if t.space != nil { // mapping a file may unmap the others
		atOnce = 1
	}
	for first := 0; first < len(files.Names); first += atOnce {
		if err := t.addRange(ctx, files, first, min(first+atOnce, len(files.Names))); err != nil {
			return err
		}
	}
	if t.opts.Warn != nil && len(t.shards) > 0 {
		t.opts.Warn(append(t.warningsOf(t.shards[0].File), t.blobfuseWarnings(ctx)...))
	}
	if t.space == nil {
		return nil
	}
	if err := t.space.Clear(); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

// openedAtOnce limits the files whose schemas are in memory at a time.
const openedAtOnce = 256

// addRange opens the files from first up to end side by side, and adds them in order.
func (t *Table) addRange(ctx context.Context, files Files, first, end int) (err error) {
	all := make([]*ipcfile.File, end-first)
	errs := make([]error, end-first)
	atOnce := 1
	if t.copies != nil { // opening may copy a file
		atOnce = source.CopiedAtOnce
	}
	_ = t.requests.For(ctx, len(all), atOnce, func(ctx context.Context, i int) error { // ctx never ends
		all[i], errs[i] = files.open(ctx, first+i, t.space)
		return nil
	})
	for i, file := range all {
		if err = cmp.Or(err, errs[i]); err == nil {
			err = t.add(file, files)
		} else if file != nil {
			_ = file.Close() // nothing was written
		}
	}
	return err
}

// readAhead turns the system's read-ahead on or off.
func (t *Table) readAhead(on bool) {
	for _, s := range t.shards {
		s.ReadAhead(on)
	}
}

// Tests replace these.
var (
	Memory   = mmap.Memory
	MaxFiles = mmap.MaxFiles
)

// opened counts the shards, so that those that are opened together have different numbers.
var opened atomic.Uint32

// add takes over a shard, compares it with its manifest, and appends its rows.
func (t *Table) add(file *ipcfile.File, files Files) error {
	name := file.Name
	t.shards = append(t.shards, shard{File: file}) // now Close closes it
	s := &t.shards[len(t.shards)-1]
	if len(t.shards) > 1 { // the first shard describes all
		defer file.ForgetSchema()
	}
	if len(t.shards) == 1 {
		t.opts.Photos = append(file.Photos(), t.opts.Photos...)
		t.opts.OneLength = slices.Concat(file.OneLength(), t.opts.OneLength)
	}
	index, err := files.Indexes.Beside(name)
	if err != nil {
		return err
	}
	stored := sync.OnceValues(func() ([]ipcfile.Column, error) { return listedColumns(file, index) })
	if files.Prepare != nil {
		if len(file.Meanings()) > 0 {
			_, _ = stored() // before Prepare replaces some; compare reports the error
		}
		if err := files.Prepare(file); err != nil {
			return err
		}
	}
	columns, err := t.choose(file, files, files.Partial && index != nil && index.Version == manifest.Typed)
	if err != nil {
		return err
	}
	if files.Folder != nil {
		file.SetFolder(files.Folder, files.Originals[filepath.Dir(name)].Size)
	} else if slices.ContainsFunc(columns, ipcfile.Column.Refs) {
		if err := file.SetOriginal(t.requests, files.Originals[filepath.Dir(name)]); err != nil {
			return err
		}
	}
	entry := index.Find(name)
	if err := t.checkShard(s, files, index, entry, stored); err != nil {
		return err
	}
	if err := t.addRecords(s, columns); err != nil {
		return err
	}
	if entry != nil && entry.Rows != s.rows {
		return fault.MarkUnreadable(file.Err(fmt.Errorf("file has %d rows, but %s lists %d",
			s.rows, index.Path(), entry.Rows)))
	}
	return nil
}

// listedColumns returns the columns of a file that the index.json beside it should list. index may be nil.
func listedColumns(file *ipcfile.File, index *manifest.Manifest) ([]ipcfile.Column, error) {
	if index == nil || index.Version == manifest.Plain {
		return file.Columns(nil)
	}
	if plain := file.PlainColumns(); plain != nil {
		return file.Columns(plain)
	}
	return nil, nil
}

// checkShard compares a shard with its entry in the index.json beside it. Both may be nil. stored
// returns all columns of the file.
func (t *Table) checkShard(s *shard, files Files, index *manifest.Manifest, entry *manifest.Shard, stored func() ([]ipcfile.Column, error)) (err error) {
	switch {
	case entry != nil:
		s.sum = checksum{entry.CRC32C, index.Path()}
		if files.Originals == nil { // decoded shards were compared, and may have references
			err = fault.MarkUnreadable(compare(s.File, stored, index, entry))
		}
		if err == nil && t.opts.Checksums {
			err = s.sum.check(context.Background(), s.Name)
		}
	case t.opts.Checksums:
		err = s.Err(fmt.Errorf("file has no checksum because it is not listed in an %s file in its directory",
			manifest.Name))
	case index != nil && files.Indexes.Whole[filepath.Dir(s.Name)]:
		err = s.Err(fmt.Errorf("file is not listed in %s, the index of its directory; "+
			"move the file to a different directory, or delete that index", index.Path()))
	}
	return err
}

// addRecords appends the record batches of a shard to the table, and counts their rows and nulls.
func (t *Table) addRecords(s *shard, columns []ipcfile.Column) error {
	file := s.File
	number := opened.Add(1)
	for k := range file.Batches() {
		values, rows, err := file.Values(k, columns)
		null, isNull := errors.AsType[*ipcfile.NullError](err)
		if isNull {
			null.Archive = t.opts.Archive
		}
		if isNull && null.Row >= 0 {
			null.Row += s.rows
			err = file.Err(errors.Unwrap(err)) // null.Row now counts from the start of the file
		}
		if err != nil {
			return err
		}
		if t.rows+rows < t.rows {
			return file.BatchErr(k, errors.New("the dataset has too many rows: the total overflows int"))
		}
		for i, of := range t.members {
			for _, k := range of {
				t.nulls[i] += values[k].Nulls
			}
		}
		if rows > 0 {
			r := record{first: t.rows, end: t.rows + rows, number: number, origin: &origin{file, k, values, packedNulls(columns, values)}}
			r.irregular = len(r.nulls) > 0
			for _, p := range t.gather.pieces {
				if p.packed {
					r.packed = strips.At(values[p.column].Data)
				}
				r.irregular = r.irregular || values[p.column].Converted != nil
			}
			t.records = append(t.records, r)
		}
		t.rows += rows
		s.rows += rows
	}
	return nil
}

// compare compares a file's size and columns with its manifest.
func compare(f *ipcfile.File, stored func() ([]ipcfile.Column, error), index *manifest.Manifest, entry *manifest.Shard) error {
	if entry.Bytes != int64(len(f.Data)) {
		return f.Err(fmt.Errorf("file has %d bytes instead of the %d listed in %s, so it was truncated or replaced",
			len(f.Data), entry.Bytes, index.Path()))
	}
	columns, err := stored()
	if err != nil {
		return err
	}
	return schema.SameFields(index.Path(), index.Schema, f.Name, fieldsOf(columns))
}
