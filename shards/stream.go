package shards

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/format/arrow"
	"github.com/shardfeed/shardfeed/shards/internal/histogram"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/scan"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Stream is a data set that is read from first row to last, without counting or storing its rows.
// It is no io.Reader, and it doesn't shuffle: pipeline.Stream builds on it for training. It may be
// used by several goroutines.
type Stream struct {
	inner   *scan.Stream
	files   []StreamFile
	head    *Table
	model   Table // what all windows have in common
	byClass bool
	release func()
	// next is Scanner.next. A direct call would link the decoders into programs that open no files.
	next func(*Scanner) (*Window, error)
}

// StreamFile is what a stream can read alone. That is one file, files that have the columns of the
// same rows, or about 128 MiB of a folder of images, audio or video.
type StreamFile struct {
	// Name is unique, and relative to the root of the data set. It has no secrets.
	Name  string
	Bytes int64
}

// OpenStream finds the files of a data set as [Open] does, and reads the start of the first one that
// has rows. The caller closes the Stream.
//
// These rows, the head, decide the columns and their types. Later numbers are converted if that
// changes no value. A column that the head lacks is left out, with a warning. One that a later file lacks
// is null there with Options.Nulls, also with a warning. With Options.Whole a value keeps its own type. Other differences
// are errors, unless [Stream.OmitOddColumns] covers them. So are all in the columns that Options.Columns names.
// In any format, Options.Types declares a column that the head lacks, or that needs another type of
// number. The type json takes any value of a key of JSON. If path names an index, that has the
// columns and their types.
//
// Columns of the type category need their names in Options.Categories. Options.SkipBad also counts a
// lost file, or the rest of a damaged one, as one bad row, with a warning.
// A missing file that braces name counts at once, and isn't in Files. One that Options.Snapshot
// has from an earlier Stream stays in Files, and counts when a scan reaches it.
func OpenStream(path string, opts Options) (*Stream, error) {
	return newStream(path, opts, forStream, scan.Config{})
}

// newStream is OpenStream. It completes cfg.
func newStream(path string, opts Options, use purpose, cfg scan.Config) (_ *Stream, err error) {
	if opts.Checksums {
		return nil, fault.Optionf("shards: Options.Checksums is not supported for streams because it reads all files up " +
			"front; run shardfeed verify instead")
	}
	given := opts
	found, err := findFor(path, &opts, use)
	s := &Stream{next: (*Scanner).next, release: func() {
		source.TrimCache(opts.Context, opts.CacheSize) // reading a file may store its header
		source.Release(opts.Context)
	}}
	if err == nil {
		opts.useBucketCopies(path, found, forStream) // which holds nothing for a stream
		s.inner, err = openStream(redact.Path(path), found, opts, cfg)
		source.TrimCache(opts.Context, opts.CacheSize)
	}
	if err != nil {
		s.release()
		return nil, err
	}
	for _, u := range s.inner.Units {
		s.files = append(s.files, StreamFile{u.Name, u.Bytes})
	}
	s.model = Table{
		traits:     opts.traitsOf(formatNameOf(found), s.inner.Types(), traits.Traits{}),
		unpin:      func() {},
		findLoss:   (*Table).mappedLoss,
		remote:     isRemote(found),
		origin:     originOf(found, opts),
		files:      filesOf(found),
		snapshot:   found.Snapshot,
		maxLength:  opts.MaxLength,
		histograms: func(context.Context) ([]histogram.Shard, error) { return nil, nil },
		categories: s.inner.Categories(),
	}
	s.byClass = s.inner.Format.Folder && len(found.Classes) > 1
	if s.inner.Head != nil {
		s.model.traits.Members = membersOf(s.inner.Head)
		if s.inner.Format.JSON != nil {
			s.model.traits.Moves = movesOf(s.inner.Head.Columns(), s.inner.Types(), opts)
		}
		s.head = s.table(s.inner.Head)
		s.head.checkMatrix(path, s.inner.Types(), given.withDefaults())
	}
	return s, nil
}

// openStream is openTyped for a stream.
func openStream(path string, found *discover.Found, opts Options, cfg scan.Config) (_ *scan.Stream, err error) {
	cfg.Path = path
	cfg.Format = found.Format
	cfg.Files = found.Files
	cfg.Index = found.Index
	cfg.Names = filesOf(found)
	cfg.Declared = opts.Types
	cfg.Lost = found.Lost
	switch {
	case found.Index != nil:
		cfg.Format = all.Named(found.Index.Format)
		if cfg.Options, err = indexedOptions(path, found.Index, opts, opts.retypingOf(found.Index)); err != nil {
			return nil, err
		}
		cfg.Options.SkipBad = max(cfg.Options.SkipBad, opts.SkipBad)
	case found.Shards != nil:
		if err := errors.Join(found.Indexes.Missing(found.Shards)...); err != nil {
			return nil, err
		}
		cfg.Format = arrow.Format
		cfg.Files = inOrderOf(found.Shards, found.Files)
		cfg.Names = filesOf(&discover.Found{Files: cfg.Files})
		fallthrough
	default:
		cfg.Options = retypedOptions(found, opts, opts.retyping())
	}
	s, err := scan.Open(opts.Context, cfg)
	if need, ok := errors.AsType[*mapped.NeedsFloat](err); ok {
		cfg.Options.Retype.Floats = need.Columns
		opts.Warn(becomeFloat(need.Columns))
		return scan.Open(opts.Context, cfg)
	}
	return s, err
}

// inOrderOf returns the files in the order of their names.
func inOrderOf(names []string, files []source.File) []source.File {
	positions := make(map[string]int, len(names))
	for i, name := range names {
		positions[name] = i
	}
	return slices.SortedStableFunc(slices.Values(files), func(a, b source.File) int { return positions[a.Name] - positions[b.Name] })
}

func (s *Stream) table(w *scan.Window) *Table {
	t := s.model
	t.setRows(w)
	return &t
}

// Files returns what can be read alone, in the order of the rows that Open gives. The caller must not
// change it.
func (s *Stream) Files() []StreamFile { return s.files }

// Head returns the first rows, about 1 MiB. It has the columns of all windows, and the Paths,
// Categories, Remote and Snapshot of the stream. The Stream closes it.
func (s *Stream) Head() *Table { return s.head }

// ByClass reports whether the data is a folder for each class, whose rows are sorted by class.
func (s *Stream) ByClass() bool { return s.byClass }

// OmitOddColumns is for a program that may not need all columns. A window then omits a column that one
// of its files lacks, or has with another type, and Window.Omitted says so. Call it before Scan. It has no
// effect with Options.Columns or Options.Whole.
func (s *Stream) OmitOddColumns() { s.inner.OmitOddColumns() }

// Need makes it an error if a column begins after the first rows. By default, such a column is left out
// with a warning. Call it before Scan.
func (s *Stream) Need(column string) { s.inner.Need(column) }

// Path returns the full name of a file for messages, without secrets.
func (s *Stream) Path(name string) string { return s.inner.FullName(name) }

// WindowLimit limits the size of a window, which ends at the first row that reaches a limit. 0 is no limit.
type WindowLimit struct {
	Rows int
	// Bytes counts the values of the columns that are read, before Options.MaxLength.
	Bytes int64
}

// Scan returns the rows of some files in turn, without the first skip rows of files[0]. The caller
// closes the Scanner. It stops when ctx ends.
//
// The windows depend only on the arguments. A scan that begins at the first Span of a window gives that
// window and the following ones again. It decodes the skipped rows, unless the file says how many rows
// its parts have, as Parquet does.
func (s *Stream) Scan(ctx context.Context, files []string, skip int, limit WindowLimit) *Scanner {
	return &Scanner{s, s.inner.Scan(ctx, files, skip, scan.Limit(limit))}
}

// Skip counts a row that the caller can't use for Options.SkipBad, and calls Options.Skipped. A row
// counts once, however often it comes. Skip returns an error if the row may not be left out.
func (s *Stream) Skip(name string, row int, why error) error {
	if err := s.inner.Skip(name, row, why); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

// Close ends all scanners, and closes the head. Windows stay open. It may be called twice.
func (s *Stream) Close() error {
	defer s.release()
	return s.inner.Close()
}

// Scanner divides the rows of some files into windows. Between calls of Next it holds a few MiB and no
// connection, so a process can have hundreds.
type Scanner struct {
	stream *Stream
	inner  *scan.Scanner
}

// EndAtMultiples lets a window that has reached the limit of bytes go on, until its rows are a multiple of n.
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
	window := &Window{Table: s.stream.table(w), Size: w.Size, Gaps: w.Gaps, Omitted: w.Omitted}
	for _, span := range w.Spans {
		window.Spans = append(window.Spans, Span(span))
	}
	return window, nil
}

// Gaps is Window.Gaps for the files after the last window. Call it after Next has returned io.EOF.
func (s *Scanner) Gaps() bool { return s.inner.Gaps() }

// Close closes the current file. It ends a call of Next, and may be called twice.
func (s *Scanner) Close() { s.inner.Close() }

// Window is a table of some rows of a stream, in memory. It has the columns of the head, and also their
// types unless Options.Whole is set. The caller closes it. It outlives its Scanner.
type Window struct {
	*Table
	// Size is the number of bytes that WindowLimit counts.
	Size int64
	// Spans lists the ranges that the rows were read from, in order.
	Spans []Span
	// Gaps says that a lost file or the rest of a damaged one was skipped since the window before.
	Gaps bool
	// Omitted is nil, or the error for a program that needs a column which [Stream.OmitOddColumns] has
	// left out of this window.
	Omitted error
}

// Span is a run of rows of one file.
type Span struct {
	File int // the index in the files of Scan
	// Row is the first row, counted as skip is: bad rows that were left out don't count.
	Row, Rows int
}
