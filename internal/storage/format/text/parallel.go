package text

import (
	"cmp"
	"context"
	"io"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Workers returns the maximum number of decoding tasks that a ParallelDecoder runs at a time.
func Workers(ctx context.Context) int { return 2 * cores.FromContext(ctx) }

// memoryLimiter limits the text held in memory across all files of a pipeline. A block's weight is its number of
// segments, capped at half the limit so that two blocks can always be decoded at once.
var memoryLimiter = inflight.NewLocal(func(ctx context.Context) *semaphore.Weighted { return semaphore.NewWeighted(int64(Workers(ctx))) })

// rowsPool recycles format.Rows and their buffers.
var rowsPool = sync.Pool{New: func() any { return format.NewRows("", nil) }}

// Each block has a per-column overhead, and a segment of a wide table contains only a few rows. Segments are
// therefore joined until a block has minBytesPerColumn of text for each column.
const (
	minBytesPerColumn   = 512
	maxSegmentsPerBlock = 64
)

// ParallelDecoder decodes the segments of a text file on all cores.
type ParallelDecoder struct {
	File string
	// Next returns the next segment, or io.EOF.
	Next func(context.Context) (*Segment, error)
	// Columns estimates the number of columns in a segment.
	Columns func(*Segment) int
	// Decode adds one row for each record of a segment. It is called concurrently, and may receive the same record
	// more than once.
	Decode func(context.Context, note.Sink, *Segment, *format.Rows) error
	// Serial delays decoding a block until the previous block has been written, as format.Mode.Streamed requires. It
	// does not change the blocks.
	Serial bool
}

// decodeTask tracks the background decoding of a group of consecutive text segments.
type decodeTask struct {
	weight int64 // the weight acquired from memoryLimiter
	done   chan struct{}
	blocks []block
	err    error // the error to return after blocks have been written
}

// block holds decoded columns, and the format.Rows that owns their memory.
type block struct {
	columns []format.Column
	rows    *format.Rows
}

// Read decodes the file, and passes its blocks of rows to write, in order. If there are several errors, it returns
// the earliest one in the file.
func (r ParallelDecoder) Read(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
	if r.Serial {
		return r.readSerially(ctx, notes, write)
	}
	memory := memoryLimiter.Get(ctx)
	tasks := make(chan *decodeTask, Workers(ctx))
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for t := range tasks {
			t.wait(memory)
		}
	}()
	go r.startTasks(ctx, notes, memory, tasks)
	for t := range tasks {
		t.wait(memory)
		for _, b := range t.blocks {
			if err := write(b.columns); err != nil {
				return err
			}
			rowsPool.Put(b.rows)
		}
		if t.err == io.EOF {
			break
		}
		if t.err != nil {
			return t.err
		}
	}
	return nil
}

func (r ParallelDecoder) readSerially(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
	for {
		segments, readErr := r.readBlockSegments(ctx)
		blocks, err := r.decodeAll(ctx, notes, segments)
		for _, b := range blocks {
			if err := write(b.columns); err != nil {
				return err
			}
			rowsPool.Put(b.rows)
		}
		if err = cmp.Or(err, readErr); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (t *decodeTask) wait(memory *semaphore.Weighted) {
	<-t.done
	memory.Release(t.weight)
}

// startTasks reads the file, starts a decoding goroutine for each block, and sends the tasks to the channel in file
// order. The last task carries the error from r.Next, which is normally io.EOF.
func (r ParallelDecoder) startTasks(ctx context.Context, notes note.Sink, memory *semaphore.Weighted, tasks chan<- *decodeTask) {
	defer close(tasks)
	for weight := 1; ; {
		t := &decodeTask{weight: int64(weight), done: make(chan struct{})}
		if memory.Acquire(ctx, t.weight) != nil {
			t.weight = 0 // ctx is done, so Next will return its error
		}
		tasks <- t
		segments, readErr := r.readBlockSegments(ctx)
		weight = max(1, min(len(segments), Workers(ctx)/2))
		go func() {
			defer close(t.done)
			var err error
			t.blocks, err = r.decodeAll(ctx, notes, segments)
			t.err = cmp.Or(err, readErr)
		}()
		if readErr != nil {
			return
		}
	}
}

// readBlockSegments reads enough text segments for one block of rows. On an error, it also returns the segments read
// before the error.
func (r ParallelDecoder) readBlockSegments(ctx context.Context) (segments []*Segment, err error) {
	for missing := 1; missing > 0 && len(segments) < maxSegmentsPerBlock; {
		p, err := r.Next(ctx)
		if err != nil {
			return segments, err
		}
		if segments == nil {
			missing = r.Columns(p) * minBytesPerColumn
		}
		segments = append(segments, p)
		missing -= len(p.Text)
	}
	return segments, nil
}

// decodeAll decodes the text segments into a single block if possible, and otherwise into one block per segment. It
// returns the segments to their pool.
func (r ParallelDecoder) decodeAll(ctx context.Context, notes note.Sink, segments []*Segment) (blocks []block, err error) {
	defer func() {
		for _, p := range segments {
			segmentPool.Put(p)
		}
	}()
	if b, ok := r.decodeJoined(ctx, notes, segments); ok {
		return []block{b}, nil
	}
	for _, p := range segments {
		b, err := r.decode(ctx, notes, p)
		if err != nil {
			return blocks, err
		}
		if b.columns != nil {
			blocks = append(blocks, b)
		}
	}
	return blocks, nil
}

// decodeJoined concatenates several text segments, and decodes them into one block. It returns false if they must be
// decoded separately, for example because a row is invalid. The handling of an invalid row can depend on the other
// rows in its segment, and joining must not change it.
func (r ParallelDecoder) decodeJoined(ctx context.Context, notes note.Sink, segments []*Segment) (b block, ok bool) {
	if len(segments) < 2 {
		return block{}, false
	}
	all := joinSegments(segments)
	defer segmentPool.Put(all)
	b, err := r.decode(ctx, notes, all)
	if err != nil || b.columns == nil || b.columns[0].Rows < len(all.Ends) {
		return block{}, false
	}
	ends := make([]int, len(segments))
	for i, p := range segments {
		ends[i] = p.Row + len(p.Ends) - all.Row
	}
	for i := range b.columns {
		// A JSON column may have been float64 in between, which would have altered its integers.
		if c := &b.columns[i]; c.Fault != "" || c.Kind == ipcfile.JSON {
			return block{}, false
		}
		b.columns[i].PassageEnds = ends
	}
	return b, true
}

func (r ParallelDecoder) decode(ctx context.Context, notes note.Sink, p *Segment) (block, error) {
	rows := rowsPool.Get().(*format.Rows)
	rows.Reset(r.File, p.Row)
	if err := r.Decode(ctx, notes, p, rows); err != nil {
		return block{}, err
	}
	columns, err := rows.Take()
	return block{columns, rows}, err
}
