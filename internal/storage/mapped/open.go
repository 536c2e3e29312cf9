package mapped

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/strips"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Options configures a Table. Fields without a comment are documented in shards.Options.
type Options struct {
	schema.Selection
	ClassFolders       bool                  // whether the dataset has one image folder per class
	ClassFolderColumns []string              // columns whose images originally came from class folders
	OneLength          []string              // see ipcfile.File.OneLength
	Order              func(a, b string) int // sorts columns that are not selected by name; nil keeps the file order
	Checksums          bool
	Alloc              batch.Allocator
	Types              map[string]string   // the requested type of each column
	DeferredTypes      []string            // the values in Types that the caller converts to, so that they cause no warning
	Coded              []string            // columns that were converted to category or hash codes
	Classes            map[string][]string // the class names of the columns whose files lack them
	Notes              note.Sink
	// InSparse indicates that the table is a subtable of a Sparse table. It then maps all of its shards, because its
	// owner enforces the mapping limit.
	InSparse bool
	// Shared, if not nil, lets tables with equal schemas use one copy of them.
	Shared *SharedSchema
	// Archive indicates that each row is a sample from a tar archive, in which a null represents a missing file. If
	// SkipBad is also set, Open accepts incomplete rows, and they fail when they are read.
	Archive, SkipBad bool
	Folder           bool // see ipcfile.NullError

	isCountingNulls bool // accept all nulls so that expandNullError can count them
}

// Files describes the shard files of a table.
type Files struct {
	Names   []string
	Indexes manifest.Set
	// Raw, if not nil, indicates that the files are not Arrow files, and describes the layout of each one.
	Raw []ipcfile.Raw
	// Originals maps each directory of decoded shards to the source file that those shards may reference. It is nil
	// for shards that were not decoded.
	Originals map[string]source.File
	// Folder, if not nil, contains the files that the shards reference instead of Originals.
	Folder *source.Folder
	// Prepare, if not nil, is called on each file before columns are selected, and may change the file's columns.
	Prepare func(*ipcfile.File) error
	// Check, if not nil, validates the columns selected from each file.
	Check func(file string, columns []ipcfile.Column) error

	// Partial omits the columns that cannot be read in place from shards whose manifest version is manifest.VersionTyped.
	// See Table.DecodedSelection.
	Partial bool

	openInMemory func() (*ipcfile.File, error) // opens the single file of an in-memory table; see OpenRecords
}

// open opens shard i as an in-memory, raw or Arrow file. If space is not nil, a file on disk is mapped into it.
func (f Files) open(ctx context.Context, i int, space *mmap.Space) (*ipcfile.File, error) {
	switch {
	case f.openInMemory != nil:
		return f.openInMemory()
	case f.Raw != nil:
		return ipcfile.OpenRaw(ctx, f.Raw[i], space)
	}
	return ipcfile.Open(ctx, f.Names[i], space)
}

// Open opens files as a table. The table remains usable after ctx is done, and continues to use the inflight.Limiter
// from ctx.
func Open(ctx context.Context, files Files, opts Options) (t *Table, err error) {
	t = &Table{opts: opts, requests: inflight.FromContext(ctx), copies: source.MountCopyOpener(ctx)}
	ctx = context.WithoutCancel(ctx)
	if files.Originals == nil && files.openInMemory == nil { // cache files are never rewritten
		inflight.TakeFaults() // discard earlier page faults, which are unrelated to these files
		t.watcher = newFileWatcher(len(files.Names))
	} else {
		// Use a different limiter, because these requests do not reflect the speed of the dataset's storage.
		ctx = inflight.FromContext(context.Background()).NewContext(context.Background())
	}
	if err := t.openShards(ctx, files); err != nil {
		closeErr := t.Close()
		return nil, errors.Join(expandNullError(ctx, err, files, opts), closeErr)
	}
	t.buildRowLookup()
	size := t.Bytes()
	if files.Folder != nil { // the files in the folder are not mapped
		size = t.ShardBytes()
	}
	// Kernel read-ahead only helps if neighboring rows stay in memory until they are used.
	t.exceedsMemory = size > Memory()
	if t.exceedsMemory {
		t.prefetchesLeft.Store(alwaysPrefetch)
	} else if files.openInMemory == nil {
		t.prefetchesLeft.Store(probeOnly)
	}
	if t.space != nil {
		t.space.ReadAhead = !t.exceedsMemory
		return t, nil
	}
	t.setReadAhead(!t.exceedsMemory)
	t.allowHugePages()
	return t, nil
}

// openShards opens all files and adds them to the table. Shards that are mapped on demand are left unmapped, so that
// the read-ahead setting chosen later applies when they are remapped.
func (t *Table) openShards(ctx context.Context, files Files) error {
	t.mu.Lock() // other tables may call t.trimMappings concurrently
	defer t.mu.Unlock()
	if err := t.reserveMappings(files); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	groupSize := openBatchSize
	if t.space != nil { // mapping a file may unmap the others
		groupSize = 1
	}
	for first := 0; first < len(files.Names); first += groupSize {
		if err := t.openShardRange(ctx, files, first, min(first+groupSize, len(files.Names))); err != nil {
			return err
		}
	}
	if len(t.shards) > 0 && len(t.opts.Hashes) > 0 {
		if err := t.opts.CheckHashedColumns(t.shards[0].File.Names(), true); err != nil {
			return err
		}
	}
	if t.opts.Notes.Receive != nil && len(t.shards) > 0 {
		t.reportNotes(t.shards[0].File)
		t.warnAboutBlobfuse(ctx)
	}
	if t.opts.Shared != nil && len(t.shards) > 0 {
		t.shareSchema(t.opts.Shared)
	}
	if t.space == nil {
		return nil
	}
	if err := t.space.Clear(); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

// openBatchSize is the number of files that are opened as a group. It limits how many parsed schemas are in memory at
// once.
const openBatchSize = 256

// openShardRange opens the files with indexes [first, end) concurrently, and adds them to the table in order.
func (t *Table) openShardRange(ctx context.Context, files Files, first, end int) (err error) {
	all := make([]*ipcfile.File, end-first)
	errs := make([]error, end-first)
	concurrency := 1
	if t.copies != nil { // opening may copy a file
		concurrency = source.MaxParallelCopies
	}
	_ = t.requests.For(ctx, len(all), concurrency, func(ctx context.Context, i int) error { // ctx is never canceled
		all[i], errs[i] = files.open(ctx, first+i, t.space)
		return nil
	})
	for i, file := range all {
		if err = cmp.Or(err, errs[i]); err == nil {
			err = t.addShard(file, files)
		} else if file != nil {
			_ = file.Close() // nothing was written
		}
	}
	return err
}

// setReadAhead enables or disables kernel read-ahead for all shards.
func (t *Table) setReadAhead(on bool) {
	for _, s := range t.shards {
		s.ReadAhead(on)
	}
}

// These are variables so that tests can replace them.
var (
	Memory   = mmap.Memory
	MaxFiles = mmap.MaxFiles
)

// lastFileID is the most recently assigned file ID. The counter is global so that shards of different tables get
// distinct IDs.
var lastFileID atomic.Uint32

// addShard validates file against its manifest (index.json) and appends its rows to the table. The table takes
// ownership of file, even on error.
func (t *Table) addShard(file *ipcfile.File, files Files) error {
	name := file.Name
	t.shards = append(t.shards, shard{File: file}) // from here on, t.Close closes the file
	s := &t.shards[len(t.shards)-1]
	if len(t.shards) > 1 { // only the first shard's schema is needed later
		defer file.ReleaseSchema()
	}
	if len(t.shards) == 1 {
		t.opts.ClassFolderColumns = append(file.ClassFolderColumns(), t.opts.ClassFolderColumns...)
		t.opts.OneLength = slices.Concat(file.OneLength(), t.opts.OneLength)
	}
	index, err := files.Indexes.ForFile(name)
	if err != nil {
		return err
	}
	fileColumns := sync.OnceValues(func() ([]ipcfile.Column, error) { return manifestColumns(file, index) })
	if files.Prepare != nil {
		if len(file.Meanings()) > 0 {
			_, _ = fileColumns() // cache the columns before Prepare changes them; checkManifestEntry reports any error
		}
		if err := files.Prepare(file); err != nil {
			return err
		}
	}
	columns, err := t.selectColumns(file, files, files.Partial && index != nil && index.Version == manifest.VersionTyped)
	if err != nil {
		return err
	}
	if files.Folder != nil {
		file.SetFolder(files.Folder, files.Originals[slashpath.Dir(name)].Size)
	} else if slices.ContainsFunc(columns, ipcfile.Column.HasRefs) {
		if err := file.SetOriginal(t.requests, files.Originals[slashpath.Dir(name)]); err != nil {
			return err
		}
	}
	entry := index.Find(name)
	if err := t.checkShard(s, files, index, entry, fileColumns); err != nil {
		return err
	}
	if err := t.addRecords(s, columns); err != nil {
		return err
	}
	if entry != nil && entry.Rows != s.rows {
		return fault.MarkUnreadable(file.WrapError(fmt.Errorf("file has %d rows, but %s lists %d",
			s.rows, index.Path(), entry.Rows)))
	}
	return nil
}

// manifestColumns returns the columns of file that its manifest (index.json) is expected to list. If index is nil, it
// returns all columns.
func manifestColumns(file *ipcfile.File, index *manifest.Manifest) ([]ipcfile.Column, error) {
	if index == nil || index.Version == manifest.VersionPlain {
		return file.Columns(nil)
	}
	if plain := file.PlainColumns(); plain != nil {
		return file.Columns(plain)
	}
	return nil, nil
}

// checkShard validates s against its entry in the directory's manifest, index. entry is nil if the shard is not
// listed, and index is nil if there is no manifest. fileColumns returns the columns to compare with the manifest's
// schema.
func (t *Table) checkShard(s *shard, files Files, index *manifest.Manifest, entry *manifest.Shard, fileColumns func() ([]ipcfile.Column, error)) (err error) {
	switch {
	case entry != nil:
		s.sum = checksum{entry.CRC32C, index.Path()}
		if files.Originals == nil { // decoded shards were already checked, and may contain references
			err = fault.MarkUnreadable(checkManifestEntry(s.File, fileColumns, index, entry))
		}
		if err == nil && t.opts.Checksums {
			err = s.sum.verify(context.Background(), s.Name)
		}
	case t.opts.Checksums:
		err = s.WrapError(fmt.Errorf("file has no checksum because it is not listed in an %s file in its directory",
			manifest.Name))
	case index != nil && files.Indexes.FullDirs[slashpath.Dir(s.Name)]:
		err = s.WrapError(fmt.Errorf("file is not listed in %s, the index of its directory; "+
			"move the file to a different directory, or delete that index", index.Path()))
	}
	return err
}

// addRecords appends the record batches of a shard to the table, and counts their rows and nulls.
func (t *Table) addRecords(s *shard, columns []ipcfile.Column) error {
	file := s.File
	fileID := lastFileID.Add(1)
	for k := range file.Batches() {
		values, rows, err := file.Values(k, columns)
		null, isNull := errors.AsType[*ipcfile.NullError](err)
		if isNull {
			null.Archive, null.Folder = t.opts.Archive, t.opts.Folder
		}
		if isNull && null.Row >= 0 {
			null.Row += s.rows
			err = file.WrapError(errors.Unwrap(err)) // null.Row now counts from the start of the file
		}
		if err != nil {
			return err
		}
		if t.rows+rows < t.rows {
			return file.WrapBatchError(k, errors.New("the dataset has too many rows: the total overflows int"))
		}
		for i, members := range t.members {
			for _, k := range members {
				t.nulls[i] += values[k].Nulls
			}
		}
		if rows > 0 {
			r := record{first: t.rows, end: t.rows + rows, fileID: fileID, recordData: &recordData{file: file, batch: k, values: values}}
			r.nullColumns = packedColumnsToFill(columns, values)
			r.needsConversion = len(r.nullColumns) > 0
			for _, p := range t.gather.segments {
				if p.isPacked {
					r.packedRows = strips.At(values[p.column].Data)
				}
				r.needsConversion = r.needsConversion || values[p.column].Conversion != nil
			}
			t.records = append(t.records, r)
		}
		t.rows += rows
		s.rows += rows
	}
	return nil
}

// checkManifestEntry returns an error if the size or the columns of f differ from those listed in its manifest.
// fileColumns returns the columns to compare.
func checkManifestEntry(f *ipcfile.File, fileColumns func() ([]ipcfile.Column, error), index *manifest.Manifest, entry *manifest.Shard) error {
	if entry.Bytes != int64(len(f.Data)) {
		return f.WrapError(fmt.Errorf("file has %d bytes instead of the %d listed in %s, so it was truncated or replaced",
			len(f.Data), entry.Bytes, index.Path()))
	}
	columns, err := fileColumns()
	if err != nil {
		return err
	}
	return schema.CheckSameFields(index.Path(), index.Schema, f.Name, fieldsOf(columns))
}
