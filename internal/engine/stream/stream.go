package stream

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Config holds the settings for opening a stream. See pipeline.Streaming for details.
type Config struct {
	Path      string
	Options   storage.Options
	Transform func(context.Context, *TransformBatch) ([]batch.Column, error) // nil if there is no transform

	// WarnResume is called instead of Options.Warn if a resume may lose, repeat or reorder rows. It may be nil.
	WarnResume func(string)

	Name          string // the name of the transform
	Lanes, Window int    // the requested number of lanes, and of rows per shuffle window; 0 for the default
	Foreign       bool   // whether the transform runs in another process, such as a Python worker
}

// Stream reads files sequentially, and shuffles, transforms and optionally packs their rows.
//
// The files are divided among parallel readers, called lanes. Each lane shuffles one window of input rows at a
// time, and produces an endless sequence of output rows. A sample number identifies one row of one lane.
//
// After Open, [Stream.InferColumns] determines the columns, and [Stream.ConfigureLanes] creates the lanes. From then
// on, a Stream is safe for concurrent use.
type Stream struct {
	Config
	// The nanoseconds spent reading files, and in the transform.
	Reading, Transforming atomic.Int64

	name    string // the path without credentials, for messages
	files   *storage.Stream
	laneSet atomic.Pointer[laneSet] // the lanes; nil before ConfigureLanes
	packing *Packing                // nil without packing
	columns []storage.Column        // the columns of the rows; nil before InferColumns
	stall   stallReporter           // reports progress during long waits
	sorting sortNotifier            // detects files that are sorted by class

	numLateColumns   int             // how many optional per-token columns were missing from the first documents
	inspectedColumns []string        // the columns that only Packing.FindSpans needs
	keptTypes        keep.Fields     // the types of the columns of Packing.Keep
	seenColumns      map[string]bool // with packing, the names of the columns seen while determining the columns

	paddingWarning, tooLongWarning, inputsWarning sync.Once

	ctx     context.Context // canceled by Close
	cancel  context.CancelFunc
	running sync.WaitGroup
	mu      sync.Mutex // held while starting a goroutine or canceling ctx
}

// Open lists the files at cfg.Path and returns a stream over them. The caller must close the stream.
func Open(cfg Config) (*Stream, error) {
	files, err := storage.OpenStream(cfg.Path, cfg.Options)
	if err != nil {
		return nil, err
	}
	s := &Stream{Config: cfg, name: redact.DatasetName(cfg.Path)}
	s.stall.source = s.name
	s.stall.report = cfg.Options.Stalled
	s.ctx, s.cancel = context.WithCancel(cfg.Options.Context)
	s.setFiles(files)
	return s, nil
}

// Reopen reads the same files with the options opts. It must be called before Pack and InferColumns. open is
// storage.OpenStream, which a direct call would link into programs that open no files.
func (s *Stream) Reopen(open func(string, storage.Options) (*storage.Stream, error), opts storage.Options) error {
	opts.Snapshot = s.Head().Snapshot()
	files, err := open(s.Path, opts)
	if err != nil {
		return err
	}
	old := s.files
	s.setFiles(files)
	return old.Close()
}

// setFiles makes s read from files.
func (s *Stream) setFiles(files *storage.Stream) {
	s.files = files
	if s.Transform == nil {
		s.columns = files.Head().Columns()
	} else {
		// The transform may not need a column that is inconsistent between files, so omit it rather than fail.
		files.OmitOddColumns()
	}
	if s.Foreign { // such a transform receives individual rows, whose keys may differ
		files.KeepLateColumns()
	}
}

// Pack enables packing of the stream's documents into fixed-length rows. It must be called before InferColumns.
func (s *Stream) Pack(p Packing) {
	s.packing = &p
	s.seenColumns = map[string]bool{}
	s.files.OmitOddColumns() // as in Open, since packing uses only some columns
	s.columns = nil          // InferColumns chooses them
	if s.Transform == nil {
		for _, name := range p.Needed {
			s.files.Need(name, slices.Contains(keep.TokenTypes, name)) // models take absent token types for 0
		}
	}
}

// Head returns a table with the first rows of the stream's files, before any transform.
func (s *Stream) Head() *storage.Table { return s.files.Head() }

// Files returns the names and sizes of the stream's files at the time it was opened.
func (s *Stream) Files() []storage.StreamFile { return s.files.Files() }

// ByClass reports whether the files are organized in one directory per class.
func (s *Stream) ByClass() bool { return s.files.ByClass() }

// Traits returns the format-specific properties of the files.
func (s *Stream) Traits() traits.Traits { return s.files.Traits() }

// Columns returns the schema of the output rows. For a transformed or packed stream, it is nil until InferColumns has
// been called.
func (s *Stream) Columns() []storage.Column { return s.columns }

// Opaque reports whether the output rows are serialized by an out-of-process transform, such as a Python function, and
// cannot be decoded here.
func (s *Stream) Opaque() bool { return s.Foreign && s.Transform != nil && s.packing == nil }

// Packed reports whether the stream packs documents into fixed-length rows.
func (s *Stream) Packed() bool { return s.packing != nil }

// packedLength returns the number of tokens in a packed row, or 0 if the stream is not packed.
func (s *Stream) packedLength() int {
	if s.packing == nil {
		return 0
	}
	return s.packing.Length
}

// hasKeptColumns reports whether the user keeps extra per-document columns, such as images, alongside the packed tokens
// (Packing.Keep).
func (s *Stream) hasKeptColumns() bool { return s.packing != nil && len(s.packing.Keep) > 0 }

// packsWholeWindows reports whether all documents from a shuffle window are packed together, rather than a few at a
// time or not at all.
func (s *Stream) packsWholeWindows() bool { return s.packing != nil && !s.hasKeptColumns() }

// Prefetch starts producing sample in the background and returns immediately.
func (s *Stream) Prefetch(sample int) {
	// After a resume, no row may be requested until the stream has been checked for changes.
	if pendingCheck := s.startChangeCheck(); pendingCheck != nil {
		return // Await will request the row
	}
	if l, row, err := s.locateSample(sample); err == nil { // an error can be ignored here, because Await reports it
		l.requestChunk(row)
	}
}

// Await blocks until sample has been produced and is in memory.
func (s *Stream) Await(ctx context.Context, sample int) error {
	_, err := s.awaitPieces(ctx, sample)
	return err
}

// goUnlessClosed runs work in a new goroutine that Close waits for. It does nothing if the stream is already closed.
func (s *Stream) goUnlessClosed(work func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() == nil {
		s.running.Go(work)
	}
}

// await blocks until event is closed. It returns an error if ctx is done or the stream is closed first.
func (s *Stream) await(ctx context.Context, event <-chan struct{}) error {
	select {
	case <-event:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-s.ctx.Done():
		return fmt.Errorf("pipeline: cannot read stream %s because it is closed, or the context passed to Open has ended: %w",
			s.name, context.Cause(s.ctx))
	}
}

// Close stops all background reading, waits for it to finish and closes the files. It is safe to call more than once.
func (s *Stream) Close() error {
	s.mu.Lock()
	s.cancel()
	s.mu.Unlock()
	s.running.Wait()
	return s.files.Close()
}
