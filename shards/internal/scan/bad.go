package scan

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// skipBad names the option in errors that are the data's fault.
const skipBad = "Options.SkipBad"

// badRows counts the rows and files that Options.SkipBad allows to leave out. Each counts once.
type badRows struct {
	limit  int
	report func(error) // may be nil
	warn   func(string)

	mu          sync.Mutex
	seen        map[badRow]bool
	undecodable map[string]format.BadRows // by file
}

// badRow identifies a row that was left out, or the rest of a file.
type badRow struct {
	file string
	row  int
	kind badKind
}

type badKind int

const (
	undecodable badKind = iota // row counts all rows of the file
	refused                    // by the caller; row counts as in a Span
	restOfFile
)

var errTooMany = errors.New("too many bad rows")

// add counts a bad row unless it is known, and fails if that exceeds the limit. It reports a new
// one and gives the warning, if any, under the mutex, so that no other scan gets past the row
// before that.
func (b *badRows) add(at badRow, why error, warning string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.seen[at]:
		return nil
	case b.limit <= 0:
		return fmt.Errorf("%w; to skip bad rows and files, set %s", why, skipBad)
	case len(b.seen) >= b.limit:
		return format.Mark(fmt.Errorf("the number of bad rows exceeds the limit of %d set by %s: %w",
			b.limit, skipBad, why), errTooMany)
	}
	b.seen[at] = true
	if b.report != nil {
		b.report(why)
	}
	if warning != "" {
		b.warn(warning)
	}
	return nil
}

// addUndecodable implements format.Mode.Skip.
func (b *badRows) addUndecodable(bad *format.RowError) error {
	b.noteUndecodable(bad.File, bad.Row)
	return b.add(badRow{bad.File, bad.Row, undecodable}, bad, "")
}

// Skip counts a row of a unit that the caller can't use. It fails unless the row may be left out.
func (s *Stream) Skip(name string, row int, why error) error {
	return s.bad.add(badRow{name, row, refused}, &format.RowError{File: s.FullName(name), Row: row, Err: why}, "")
}

// skipRest counts the rest of a unit that can't be read, from row first on. It fails unless that may be left out.
func (s *Stream) skipRest(ctx context.Context, name string, first int, why error) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case needsAllRows(why) && fault.KindOf(why) != fault.BadOption:
		return fmt.Errorf("shards: %w; %s", why, useIndex)
	case s.Exact || !s.isSkippable(ctx, s.byName[name], why):
		return fmt.Errorf("shards: %w", why)
	}
	path := s.FullName(name)
	return s.countRest(path, s.bad.inFile(path, first), why)
}

// skipLost counts the files that the listing hasn't found.
func (s *Stream) skipLost() error {
	for _, f := range s.Lost {
		first := s.Units[0].path
		if f.Name < first && filepath.Dir(f.Name) != filepath.Dir(first) { // its loss may have changed the root, and so the names of all units
			return fmt.Errorf("shards: %w", f.Err)
		}
		if err := s.countRest(f.Name, 0, f.Err); err != nil {
			return err
		}
	}
	return nil
}

// countRest counts the rest of a file as one bad row. first is the first row that is lost. It may be
// before the damage, because a decoder that fails discards its current block.
func (s *Stream) countRest(path string, first int, why error) error {
	warning := fmt.Sprintf("from row %d on, the rest of the file is skipped and counts as one bad row: %v", first, why)
	if missing, ok := source.Missing(why); ok { // the same text, however the loss was noticed
		warning = missing.Name + " is missing; the rest of the file is skipped and counts as one bad row"
	}
	if err := s.bad.add(badRow{file: path, kind: restOfFile}, format.Mark(why, fault.ErrWarned), warning); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

// useIndex is the advice for data whose first rows don't tell its types.
const useIndex = "a stream infers column types from its first rows only; " +
	"to infer them from all rows, run shardfeed index and stream the index"

// needsAllRows reports whether a good row has failed because the types come from the first rows.
func needsAllRows(err error) bool {
	return errors.Is(err, format.ErrType) || errors.Is(err, format.ErrIrregular)
}

func isRowError(err error) bool {
	_, ok := errors.AsType[*format.RowError](err)
	return ok
}

// isSkippable reports whether an error means that a file is lost or damaged. u may be nil.
func (s *Stream) isSkippable(ctx context.Context, u *Unit, err error) bool {
	if errors.Is(err, errUnlisted) {
		return true
	}
	if missing, ok := source.Missing(err); ok {
		return s.isLost(ctx, u, missing)
	}
	_, failed := errors.AsType[storeError](err)
	_, system := errors.AsType[syscall.Errno](err) // such as a full disk for temporary files
	if failed || system || ctx.Err() != nil {
		return false
	}
	for _, sound := range []error{errTooMany, format.ErrType, format.ErrInColumn, format.ErrUnstreamable, source.ErrPointer} {
		if errors.Is(err, sound) {
			return false
		}
	}
	return fault.KindOf(err) != fault.BadOption || isRowError(err)
}

// isLost reports whether a missing file is really lost. It is if its store still has other files of
// the data set. Otherwise the whole store may be unreachable.
func (s *Stream) isLost(ctx context.Context, u *Unit, missing source.File) bool {
	near := -1
	if u != nil && len(u.files) > 0 && !s.Format.Folder {
		near = u.files[0]
	}
	numbers := source.Witnesses(near, s.listed)
	if len(numbers) == 0 {
		return false
	}
	witnesses, err := s.filesOf(ctx, numbers)
	return err == nil && source.ConfirmLost(ctx, missing, witnesses) == nil
}

var errUnlisted = errors.New("the file is not in the dataset's file list")

// storeError says that a disk or server hasn't delivered a file as it was listed.
type storeError struct{ error }

func (e storeError) Unwrap() error { return e.error }

// watch calls read. If that fails after a disk or server has failed, watch returns a storeError,
// since a decoder may report such a failure as damaged data.
func watch(ctx context.Context, read func(context.Context) error) error {
	var first atomic.Pointer[error]
	err := read(source.WatchFailures(ctx, func(err error) { first.CompareAndSwap(nil, &err) }))
	if cause := first.Load(); err != nil && cause != nil {
		return storeError{fault.MarkUnreadable(*cause)}
	}
	return err
}
