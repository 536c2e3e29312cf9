package scan

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// skipBadOption is the option name to mention in errors about bad data.
const skipBadOption = "Options.SkipBad"

// badRows tracks the rows and files that were skipped, and enforces the Options.SkipBad limit. Each counts only once,
// even if it is read repeatedly.
type badRows struct {
	limit  int
	report func(error) // called for each new bad row; may be nil
	warn   func(string)

	mu          sync.Mutex
	seen        map[badRow]bool
	undecodable map[string]format.BadRows // row numbers that failed to decode, by file name
}

// badRow identifies a skipped row, or the skipped remainder of a file.
type badRow struct {
	file string
	row  int
	kind badKind
}

type badKind int

const (
	undecodable      badKind = iota // decoding failed; row is the row number in the file
	rejectedByCaller                // the caller rejected the row; row is numbered as in a Span
	restOfFile
)

var errTooManyBadRows = errors.New("too many bad rows")

// add records a bad row, and returns an error if that would exceed the limit. Rows that are already recorded are
// ignored. It reports cause and the optional warning while holding the mutex, so that no other scanner can pass the
// row before it has been reported.
func (b *badRows) add(row badRow, cause error, warning string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case errors.Is(cause, format.ErrDoubt):
		return cause
	case b.seen[row]:
		return nil
	case b.limit <= 0:
		return fmt.Errorf("%w; to skip bad rows and files, set %s", cause, skipBadOption)
	case len(b.seen) >= b.limit:
		return format.Mark(fmt.Errorf("the number of bad rows exceeds the limit of %d set by %s: %w",
			b.limit, skipBadOption, cause), errTooManyBadRows)
	}
	b.seen[row] = true
	if b.report != nil {
		b.report(cause)
	}
	if warning != "" {
		b.warn(warning)
	}
	return nil
}

// addUndecodable implements format.Mode.Skip.
func (b *badRows) addUndecodable(bad *format.RowError) error {
	b.recordUndecodable(bad.File, bad.Row)
	return b.add(badRow{bad.File, bad.Row, undecodable}, bad, "")
}

// Skip records that the caller cannot use a row of the named unit. It returns an error unless Options.SkipBad allows
// the row to be skipped.
func (s *Stream) Skip(name string, row int, cause error) error {
	return s.bad.add(badRow{name, row, rejectedByCaller}, &format.RowError{File: s.FullName(name), Row: row, Err: cause}, "")
}

// skipRest handles a failure to read the named unit at row first. It returns nil if the rest of the unit may be
// skipped, and otherwise the error that ends the scan.
func (s *Stream) skipRest(ctx context.Context, name string, first int, cause error) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case isInferenceError(cause) && fault.KindOf(cause) != fault.BadOption:
		return fmt.Errorf("shards: %w; %s", cause, useIndexAdvice)
	case s.Exact || !s.isSkippable(ctx, s.byName[name], cause):
		return fmt.Errorf("shards: %w", cause)
	}
	path := s.FullName(name)
	return s.recordSkippedRest(path, s.bad.rowInFile(path, first), cause)
}

// skipMissingFiles counts each file that was expected but missing from the listing toward the Options.SkipBad limit.
func (s *Stream) skipMissingFiles() error {
	for _, f := range s.Lost {
		first := s.Units[0].path
		// its absence may have changed the common root directory, and thus all unit names
		if f.Name < first && slashpath.Dir(f.Name) != slashpath.Dir(first) {
			return fmt.Errorf("shards: %w", f.Err)
		}
		if err := s.recordSkippedRest(f.Name, 0, f.Err); err != nil {
			return err
		}
	}
	return nil
}

// recordSkippedRest counts the remainder of a file, starting at row first, as one bad row. That row may precede the
// actual corruption, because a decoder that fails discards its current block.
func (s *Stream) recordSkippedRest(path string, first int, cause error) error {
	warning := fmt.Sprintf("from row %d on, the rest of the file is skipped and counts as one bad row: %v", first, cause)
	if missing, ok := source.MissingFile(cause); ok { // use the same text regardless of how the missing file was detected
		warning = missing.Name + " is missing; the rest of the file is skipped and counts as one bad row"
	}
	if err := s.bad.add(badRow{file: path, kind: restOfFile}, format.Mark(cause, fault.ErrWarned), warning); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

// useIndexAdvice is appended to errors that occur because column types were inferred from the first rows only.
const useIndexAdvice = "a stream infers column types from its first rows only; " +
	"to infer them from all rows, run shardfeed index and stream the index"

// isInferenceError reports whether err means that a valid row does not match the types inferred from the first rows.
func isInferenceError(err error) bool {
	return errors.Is(err, format.ErrType) || errors.Is(err, format.ErrIrregular)
}

func isRowError(err error) bool {
	_, ok := errors.AsType[*format.RowError](err)
	return ok
}

// isSkippable reports whether err means that a file is missing or corrupt, as opposed to an I/O failure or a wrong
// option. u is the unit being read, or nil.
func (s *Stream) isSkippable(ctx context.Context, u *Unit, err error) bool {
	if errors.Is(err, errUnlisted) {
		return true
	}
	if missing, ok := source.MissingFile(err); ok {
		return s.isLost(ctx, u, missing)
	}
	_, isStorageErr := errors.AsType[storageError](err)
	_, isErrno := errors.AsType[syscall.Errno](err) // such as a full disk for temporary files
	if isStorageErr || isErrno || ctx.Err() != nil {
		return false
	}
	for _, fatal := range []error{errTooManyBadRows, format.ErrDoubt, format.ErrType, format.ErrInColumn, format.ErrUnstreamable, source.ErrPointer} {
		if errors.Is(err, fatal) {
			return false
		}
	}
	return fault.KindOf(err) != fault.BadOption || isRowError(err)
}

// isLost reports whether a missing file is really gone. It checks that other files of the dataset are still
// accessible, because the storage as a whole might be unreachable.
func (s *Stream) isLost(ctx context.Context, u *Unit, missing source.File) bool {
	near := -1
	if u != nil && len(u.files) > 0 && !s.Format.Folder {
		near = u.files[0]
	}
	numbers := source.FilesToProbe(near, s.numFiles)
	if len(numbers) == 0 {
		return false
	}
	witnesses, err := s.filesByNumber(ctx, numbers)
	return err == nil && source.ConfirmLost(ctx, missing, witnesses) == nil // in doubt, the caller reports its error
}

var errUnlisted = errors.New("the file is not in the dataset's file list")

// storageError wraps a failure of the disk or server, to distinguish it from corrupt data.
type storageError struct{ error }

func (e storageError) Unwrap() error { return e.error }

// detectStorageErrors calls read. If read fails after a disk or server error, it returns that underlying error as a
// storageError, because a decoder may misreport it as corrupt data.
func detectStorageErrors(ctx context.Context, read func(context.Context) error) error {
	var first atomic.Pointer[error]
	err := read(source.WatchFailures(ctx, func(_ string, err error) { first.CompareAndSwap(nil, &err) }))
	if cause := first.Load(); err != nil && cause != nil {
		return storageError{fault.MarkUnreadable(*cause)}
	}
	return err
}
