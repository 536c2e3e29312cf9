package storage

import (
	"context"
	"encoding/json"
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
		if err := s.head.compareMatrixWithTraining(path, opts, s.inner.Types()); err != nil {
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

// OpenExact is like [OpenStream] with Options.Whole, but guarantees the same rows as [Open]. It is used by the Python
// package. A later row that would add a column or widen a type is an error, and so is a missing or corrupt file.
//
// known is either nil or the result of [Stream.Known] for the same uncounted files and options. If it is not nil,
// no rows are read before a scan, and Head returns nil.
func OpenExact(path string, opts Options, known []byte) (*Stream, error) {
	cfg := scan.Config{Exact: true}
	if known != nil {
		if err := json.Unmarshal(known, &cfg.SavedSchema); err != nil {
			return nil, fault.Optionf("shards: failed to parse the saved schema passed to OpenExact: %w", err)
		}
	}
	opts.Whole = true
	opts.Checksums = false // these files have no stored checksums
	return newStream(path, opts, forTable, cfg)
}

// Known returns the column information inferred from the first rows, for [OpenExact]. Its format may change
// between releases.
func (s *Stream) Known() ([]byte, error) {
	known, err := json.Marshal(s.inner.SaveSchema())
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	return known, nil
}
