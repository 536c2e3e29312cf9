package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/scan"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// Stream is a dataset that is read sequentially, without counting or caching its rows. It is not an io.Reader,
// and it does not shuffle; for training, use pipeline.Stream, which builds on it. It is safe for concurrent use.
type Stream struct {
	inner    *scan.Stream
	files    []StreamFile
	head     *Table
	template Table // the fields shared by the tables of all windows
	byClass  bool
	release  func()
	// next is Scanner.next. A direct call would link the decoders into programs that open no files.
	next func(*Scanner) (*Window, error)
}

// StreamFile is a piece of a stream that can be read independently: a single file, a group of files with different
// columns of the same rows, or about 128 MiB of a directory of images, audio or video.
type StreamFile struct {
	// Name is unique, and relative to the root of the dataset. It contains no credentials.
	Name  string
	Bytes int64
}

// OpenStream opens a dataset for sequential reading. It finds the files as [Open] does, and reads the start of the
// first file that has rows. The caller must close the Stream.
//
// These first rows, called the head, determine the columns and their types, unless path is an index, which already
// records them. In any format, Options.Types can declare a column that is missing from the head or requires a different
// numeric type. The type json accepts any JSON value. Categorical columns require their names in Options.Categories.
//
// Later rows that differ from the head are handled as follows:
//
//   - Numbers are converted to the column's type if no value changes. With Options.Whole, values keep their own types.
//   - A column that is not in the head is skipped with a warning, unless [Stream.KeepLateColumns] applies.
//   - With Options.Nulls, a column that is missing from a later file is null in that file, with a warning.
//   - Other differences are errors, unless [Stream.OmitOddColumns] applies. Differences in columns listed in
//     Options.Columns are always errors.
//
// For Options.SkipBad, a missing file or the remainder of a corrupt file counts as one bad row, with a warning.
// A missing file named by a brace pattern is counted immediately and is not in Files. A missing file recorded in
// Options.Snapshot by an earlier Stream stays in Files, and is counted when a scan reaches it.
func OpenStream(path string, opts Options) (*Stream, error) {
	return newStream(path, opts, forStream, scan.Config{})
}

// OpenSchema is like [OpenStream], but reads no rows, so Head returns nil.
func OpenSchema(path string, opts Options) (*Stream, error) {
	return newStream(path, opts, forStream, scan.Config{NoHead: true})
}

// newStream implements OpenStream, OpenSchema and OpenExact. It fills in the remaining fields of cfg from path and opts.
func newStream(path string, opts Options, mode openMode, cfg scan.Config) (_ *Stream, err error) {
	if opts.Checksums {
		return nil, fault.Optionf("shards: Options.Checksums is not supported for streams because verifying checksums " +
			"requires reading all files up front; run shardfeed verify instead")
	}
	found, err := findFilesFor(path, &opts, mode)
	s := &Stream{next: (*Scanner).next, release: func() {
		source.TrimCache(opts.Context, opts.CacheSize) // reading a file may cache its header
		source.Release(opts.Context)
	}}
	if err == nil {
		opts.useBucketCopies(path, found, forStream) // there is nothing to release for a stream
		err = opts.inheritFromTrainingSplit(path, found, forStream)
	}
	if err == nil {
		s.inner, err = openScanStream(redact.Path(path), found, opts, cfg)
		source.TrimCache(opts.Context, opts.CacheSize)
	}
	if err != nil {
		s.release()
		return nil, err
	}
	for _, u := range s.inner.Units {
		s.files = append(s.files, StreamFile{u.Name, u.Bytes})
	}
	s.template = Table{
		traits:         opts.buildTraits(sourceFormatName(found), s.inner.Types(), traits.Traits{}),
		unpin:          func() {},
		findLoss:       cache.WrapIfLost,
		isRemote:       found.IsRemote(),
		origin:         lazyOrigin(found, opts),
		files:          found.FileSizes(),
		explicitFormat: explicitFormat(found, opts),
		snapshot:       found.Snapshot,
		maxLength:      opts.MaxLength,
		loadHistograms: func(context.Context) ([]histogram.Shard, error) { return nil, nil },
		categories:     s.inner.Categories(),
	}
	s.template.traits.Files = found.FingerprintListing(opts.Context)
	s.template.traits.Corrections = opts.corrections()
	s.byClass = s.inner.Format.Folder && len(found.Classes) > 1
	if s.inner.Head != nil {
		s.template.setColumnTraits(s.inner.Head)
		if s.inner.Format.JSON != nil {
			s.template.traits.Moves = scan.ColumnPermutation(s.inner.Head.Columns(), s.inner.Types(), opts.readOptions().Selection)
		}
		s.head = s.newWindowTable(s.inner.Head)
		matrix := opts.readOptions().CatchAllMatrix()
		if err := opts.inherited.matrix.Check(path, matrix, s.head.traits.Members[matrix], opts.Warn); err != nil {
			return nil, errors.Join(err, s.Close())
		}
		if sourceFormatName(found) != "jsonl" { // the later rows of a JSON column may have the declared type
			if err := opts.checkDeclaredTypes(path, s.head, s.inner.Types()); err != nil {
				return nil, errors.Join(err, s.Close())
			}
		}
		if err := s.head.findFixedLists(opts); err != nil {
			return nil, errors.Join(err, s.Close())
		}
		s.template.traits.FixedLists, s.template.traits.Corrections = s.head.traits.FixedLists, s.head.traits.Corrections
		s.head.version += opts.inherited.matrix.VersionSuffix(s.head.traits.Members[matrix], s.inner.Types())
		s.head.warnUnknownFillKeys(path, opts)
	}
	return s, nil
}

// openScanStream opens the discovered files for sequential reading. If a column's type cannot represent its fill
// value, it warns and retries with that column converted to float64.
func openScanStream(path string, found *discover.Found, opts Options, cfg scan.Config) (_ *scan.Stream, err error) {
	cfg.Path = path
	cfg.Format = found.Format
	cfg.Files = found.Files
	cfg.Index = found.Index
	cfg.Names = found.FileSizes()
	_, cfg.Declared = opts.splitTypes()
	cfg.Lost = found.Lost
	switch {
	case found.Index != nil:
		cfg.Format = all.Lookup(found.Index.Format)
		if cfg.Options, err = CacheOptionsForIndex(path, found.Index, opts, opts.retypeOptionsForIndex(found.Index)); err != nil {
			return nil, err
		}
		cfg.Options.SkipBad = max(cfg.Options.SkipBad, opts.SkipBad)
	case found.Shards != nil:
		if err := errors.Join(found.Manifests.CheckComplete(found.Shards)...); err != nil {
			return nil, err
		}
		cfg.Format = arrow.Format
		cfg.Files = sortFilesLike(found.Shards, found.Files)
		cfg.Names = (&discover.Found{Files: cfg.Files}).FileSizes()
		fallthrough
	default:
		cfg.Options = retypedCacheOptions(found, opts, opts.retypeOptions())
	}
	s, err := scan.Open(opts.Context, cfg)
	if needsFloat, ok := errors.AsType[*mapped.NeedsFloat](err); ok {
		cfg.Options.Retype.Floats = needsFloat.Columns
		opts.Warn(floatConversionWarning(needsFloat.Columns))
		return scan.Open(opts.Context, cfg)
	}
	return s, err
}

// sortFilesLike returns a copy of files, sorted by the position of each file's name in names.
func sortFilesLike(names []string, files []source.File) []source.File {
	positions := make(map[string]int, len(names))
	for i, name := range names {
		positions[name] = i
	}
	return slices.SortedStableFunc(slices.Values(files), func(a, b source.File) int { return positions[a.Name] - positions[b.Name] })
}

func (s *Stream) newWindowTable(w *scan.Window) *Table {
	t := s.template
	t.setRows(w)
	return &t
}

// Files returns the independently readable pieces of the stream, in the row order of [Open]. The caller must not
// modify the result.
func (s *Stream) Files() []StreamFile { return s.files }

// Head returns the first rows of the stream, about 1 MiB. The table has the same columns as every window, and reports
// the stream's Paths, Categories, Remote and Snapshot. It is closed with the Stream.
func (s *Stream) Head() *Table { return s.head }

// DeclaredTypes returns the types that the schema of the first file declares, if its format has one.
func (s *Stream) DeclaredTypes() ([]coltype.Type, error) { return s.inner.DeclaredTypes() }

// ByClass reports whether the dataset has one directory per class, so that its rows are sorted by class.
func (s *Stream) ByClass() bool { return s.byClass }

// OmitOddColumns makes a window omit any column that is missing from one of its files or has a different type there.
// Window.Omitted reports the omission. This suits programs that may not use all columns. Call it before Scan.
// It has no effect with Options.Columns or Options.Whole.
func (s *Stream) OmitOddColumns() { s.inner.OmitOddColumns() }

// KeepLateColumns makes windows report the columns that first appear after the head in Window.Late. Call it before
// Scan. It has no effect without Options.Whole.
func (s *Stream) KeepLateColumns() { s.inner.KeepLateColumns() }

// Need makes it an error for the column to first appear after the head. By default, such a column is skipped
// with a warning. With unlessZero, it is still skipped while all its numbers are 0. Call it before Scan.
func (s *Stream) Need(column string, unlessZero bool) { s.inner.RequireColumn(column, unlessZero) }

// Path returns the full name of a file, without credentials, for use in messages.
func (s *Stream) Path(name string) string { return s.inner.FullName(name) }

// WindowLimit limits the size of a window, which ends at the first row that reaches a limit. 0 is no limit.
type WindowLimit struct {
	Rows int
	// Bytes counts the values of the columns that are read, before Options.MaxLength.
	Bytes int64
}

// Scan returns a Scanner that reads the given files in order, skipping the first skip rows of files[0].
// The Scanner stops when ctx is canceled. The caller must close it.
//
// The windows depend only on the arguments, so a scan that starts at the first Span of a window reproduces that
// window and all later ones. Skipped rows are still decoded, unless the file records the row counts of its parts,
// as Parquet does.
func (s *Stream) Scan(ctx context.Context, files []string, skip int, limit WindowLimit) *Scanner {
	return &Scanner{s, s.inner.Scan(ctx, files, skip, scan.Limit(limit))}
}

// Skip reports a row that the caller cannot use. It counts the row toward Options.SkipBad and calls Options.Skipped.
// Each row counts once, no matter how often it is reported. Skip returns an error if the row may not be skipped.
func (s *Stream) Skip(name string, row int, why error) error {
	if err := s.inner.Skip(name, row, why); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

// Close stops all scanners and closes the head. Windows stay open. It is safe to call Close more than once.
func (s *Stream) Close() error {
	defer s.release()
	return s.inner.Close()
}

// Scanner reads files as a series of windows, which are in-memory tables of consecutive rows. Between calls to Next,
// it uses a few MiB and keeps no connection open, so a process can have hundreds of scanners.
type Scanner struct {
	stream *Stream
	inner  *scan.Scanner
}

// EndAtMultiples extends each window that has reached the byte limit until its row count is a multiple of n.
// Call it before Next.
func (s *Scanner) EndAtMultiples(n int) { s.inner.Multiple = max(1, n) }

// Next returns the next window, which has at least one row. After the last one, it returns io.EOF.
// After an error, it returns that error again.
func (s *Scanner) Next() (*Window, error) { return s.stream.next(s) }

func (s *Scanner) next() (*Window, error) {
	w, err := s.inner.Next()
	if err != nil {
		return nil, err
	}
	window := &Window{Table: s.stream.newWindowTable(w), Size: w.Size, Gaps: w.Gaps, Omitted: w.Omitted, Late: w.Late}
	for _, span := range w.Spans {
		window.Spans = append(window.Spans, Span(span))
	}
	return window, nil
}

// Gaps is like Window.Gaps for the files after the last window. Call it after Next has returned io.EOF.
func (s *Scanner) Gaps() bool { return s.inner.Gaps() }

// Close closes the current file and interrupts a running call to Next. It is safe to call Close more than once.
func (s *Scanner) Close() { s.inner.Close() }

// Window is an in-memory table of consecutive rows of a stream. It has the same columns as the head and, unless
// Options.Whole is set, the same types. It remains valid after its Scanner is closed. The caller must close it.
type Window struct {
	*Table
	// Size is the number of bytes that WindowLimit counts.
	Size int64
	// Spans lists the ranges that the rows were read from, in order.
	Spans []Span
	// Gaps reports whether a missing file, or the remainder of a corrupt one, was skipped since the previous window.
	Gaps bool
	// Omitted is non-nil if [Stream.OmitOddColumns] dropped a column from this window. A program that requires
	// the column should report this error.
	Omitted error
	// Late maps a row to its values in the columns that the head lacks. See [Stream.KeepLateColumns].
	Late map[int][]LateValue
}

// LateValue is one row's value in a column that is missing from the head of a stream.
type LateValue = scan.LateValue

// Span is a range of consecutive rows in one file.
type Span struct {
	File int // the index into the files passed to Scan
	// Row is the first row, and Rows is the row count. As in Scan's skip argument, skipped bad rows are not counted.
	Row, Rows int
}
