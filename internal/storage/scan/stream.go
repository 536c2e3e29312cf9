package scan

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Config describes the dataset that a Stream reads.
type Config struct {
	Path   string // path or URL specified by the user, with credentials removed
	Format *format.Format
	Files  []source.File // nil if there is an Index
	Index  *index.Index
	Lost   []discover.Lost
	Names  iter.Seq2[string, int64] // yields the relative name and size of each file
	// Declared maps column names to the type names specified in Options.Types.
	Declared map[string]string
	Options  cache.Options
	// Exact makes it an error if a row might differ from the same row in a shards.Table of these files, for example
	// because a later file needs a wider type. It requires Options.Whole.
	Exact bool
	// SavedSchema is nil, or the result of Stream.SaveSchema for the same files. If it is set, Open skips schema
	// inference, and Stream.Head is nil.
	SavedSchema *Known
	// NoHead makes Open skip schema inference. Such a stream supports only Preview and DeclaredTypes.
	NoHead bool
}

// Stream is a dataset that is open for sequential reading. It is safe for concurrent use.
type Stream struct {
	Config
	Units []Unit  // in row order
	Head  *Window // rows used for schema inference; closed by Stream.Close

	ctx         context.Context // canceled by Close
	cancel      context.CancelCauseFunc
	notes       note.Sink  // Options.Notes, without repetitions
	set         format.Set // decoder options; the Files field is left empty
	retyper     retype.Retyper
	schema      *streamSchema // nil until the schema has been inferred
	bad         *badRows
	byName      map[string]*Unit
	jsonColumns map[string]bool // columns that are kept as JSON text
	numFiles    int             // number of files in the listing
	hasJSON     bool            // whether columns may come from JSON
	mu          sync.Mutex
	scanners    sync.WaitGroup // running Scanner goroutines; additions are guarded by mu
}

var errClosed = errors.New("shards: the stream is closed")

// Open divides the files into units, and infers the schema from the first rows.
func Open(ctx context.Context, cfg Config) (_ *Stream, err error) {
	opts := cfg.Options
	s := &Stream{Config: cfg, byName: map[string]*Unit{}, hasJSON: cfg.Format.HasJSON(cfg.Files)}
	s.notes = note.Limit(opts.Notes)
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	defer func() {
		if err != nil {
			s.cancel(errClosed)
		}
	}()
	s.bad = &badRows{limit: opts.SkipBad, report: opts.Skipped, warn: opts.Notes.Warn, seen: map[badRow]bool{}}
	s.set = format.Set{Options: opts.FormatOptions(cfg.Format), Mode: format.Mode{Whole: opts.Read.WholeColumns(), Streamed: true, Exact: cfg.Exact}}
	s.set.Refs = false // windows hold copies of their values, not references to files
	s.set.Mode.IsLate = s.isLate
	if opts.SkipBad > 0 {
		s.set.Mode.Skip = s.bad.addUndecodable
	}
	if cfg.Index != nil {
		s.set.Mode.Plan = cache.ViewOf(cfg.Index, s.set.Mode.Whole).Plan
		s.notes.Add(note.NeededAtOpen(cfg.Index.Warnings)...)
	}
	if err := s.checkDeclaredTypes(); err != nil {
		return nil, err
	}
	if err := s.setCategories(); err != nil {
		return nil, err
	}
	if err := s.buildUnits(source.WithStreaming(source.WithPeeking(s.ctx))); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	if cfg.NoHead {
		return s, nil
	}
	if err := s.skipMissingFiles(); err != nil {
		return nil, err
	}
	if cfg.SavedSchema != nil {
		s.restoreSchema(cfg.SavedSchema)
		return s, nil
	}
	if s.Head, err = s.readHead(); err != nil {
		return nil, err
	}
	return s, nil
}

// setCategories initializes s.retyper, which encodes categorical columns. The user must list the category names,
// because discovering them would require reading all rows.
func (s *Stream) setCategories() error {
	r := s.Options.Retype
	all := maps.Clone(r.Categories)
	for _, column := range slices.Sorted(maps.Keys(all)) {
		names := all[column]
		if len(names) == 0 {
			return fault.Optionf("shards: %s: cannot infer the categories of column %q when streaming; "+
				"list them in Options.Categories", s.Path, column)
		}
		if missing, ok := r.Missing[column]; ok && !slices.Contains(names, missing) {
			all[column] = append(slices.Clip(names), missing)
		}
	}
	s.retyper = retype.New(r, all)
	s.retyper.Advice = "add the category to Options.Categories"
	return nil
}

// Categories returns the category names of each categorical column, indexed by code, or nil if there are no such
// columns.
func (s *Stream) Categories() map[string][]string {
	if len(s.retyper.Categories) == 0 {
		return nil
	}
	return s.retyper.Categories
}

// Types returns the types of the selected columns.
func (s *Stream) Types() []format.Column {
	if s.schema == nil {
		return nil
	}
	return s.schema.types
}

// FullName returns the path or URL of a unit.
func (s *Stream) FullName(name string) string {
	if u := s.byName[name]; u != nil {
		return u.path
	}
	return s.root() + name
}

// Close stops all scanners, and closes s.Head. Other windows remain valid.
func (s *Stream) Close() error {
	s.mu.Lock()
	s.cancel(errClosed)
	s.mu.Unlock()
	s.scanners.Wait()
	if s.Head == nil {
		return nil
	}
	return s.Head.Close()
}

// start runs scan in a goroutine that Close waits for. It returns false if the stream is already closed or canceled.
func (s *Stream) start(scan func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return false
	}
	s.scanners.Go(scan)
	return true
}

// scannerContext returns a context for a Scanner, and a function that cancels it. The context inherits values and
// cancellation from both ctx and the stream's context.
func (s *Stream) scannerContext(ctx context.Context) (context.Context, func()) {
	both, cancel := context.WithCancelCause(fallbackContext{ctx, context.WithoutCancel(s.ctx)})
	stop := context.AfterFunc(s.ctx, func() { cancel(context.Cause(s.ctx)) })
	return source.WithStreaming(both), func() {
		stop()
		cancel(errScannerClosed)
	}
}

// fallbackContext is a context that looks up values in fallback if the embedded context does not have them.
type fallbackContext struct {
	context.Context
	fallback context.Context
}

// Value implements context.Context.
func (c fallbackContext) Value(key any) any {
	if v := c.Context.Value(key); v != nil {
		return v
	}
	return c.fallback.Value(key)
}
