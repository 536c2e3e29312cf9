package text

import (
	"cmp"
	"context"
	"io"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Workers returns how many passages a Parallel reads at a time, at most.
func Workers(ctx context.Context) int { return 2 * cores.Of(ctx) }

// inMemory limits the text in memory, for all files of a pipeline. A block counts as its passages, but
// as at most half the limit, so that two can always be decoded at a time.
var inMemory = inflight.NewLocal(func(ctx context.Context) *semaphore.Weighted { return semaphore.NewWeighted(int64(Workers(ctx))) })

// oldRows has rows whose memory can be used again.
var oldRows = sync.Pool{New: func() any { return format.NewRows("", nil) }}

// A block takes time for each of its columns, and a passage of a wide table has only a few rows. So
// passages are joined into a block until it has columnBytes of text for each column.
const (
	columnBytes = 512
	maxJoined   = 64 // passages
)

// Parallel decodes the passages of a file on all cores.
type Parallel struct {
	File string
	// Next returns the next passage, or io.EOF.
	Next func(context.Context) (*Passage, error)
	// Columns estimates the number of columns in a passage.
	Columns func(*Passage) int
	// Decode adds a row for each record. It is called concurrently, and may get a record again.
	Decode func(context.Context, *Passage, *format.Rows) error
	// Serial decodes a block only when the one before it is written: see format.Mode.Streamed. The
	// blocks are the same.
	Serial bool
}

// task is the decoding of the passages for one block.
type task struct {
	weight int64 // in inMemory
	done   chan struct{}
	blocks []block
	err    error // follows the blocks
}

// block is decoded rows, and their memory.
type block struct {
	columns []format.Column
	rows    *format.Rows
}

// Read writes all rows in order. If there are several errors, it returns the first one in the file.
func (r Parallel) Read(ctx context.Context, write func([]format.Column) error) error {
	if r.Serial {
		return r.readSerially(ctx, write)
	}
	memory := inMemory.Of(ctx)
	tasks := make(chan *task, Workers(ctx))
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for t := range tasks {
			t.wait(memory)
		}
	}()
	go r.start(ctx, memory, tasks)
	for t := range tasks {
		t.wait(memory)
		for _, b := range t.blocks {
			if err := write(b.columns); err != nil {
				return err
			}
			oldRows.Put(b.rows)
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

func (r Parallel) readSerially(ctx context.Context, write func([]format.Column) error) error {
	for {
		passages, readErr := r.nextBlock(ctx)
		blocks, err := r.decodeAll(ctx, passages)
		for _, b := range blocks {
			if err := write(b.columns); err != nil {
				return err
			}
			oldRows.Put(b.rows)
		}
		if err = cmp.Or(err, readErr); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (t *task) wait(memory *semaphore.Weighted) {
	<-t.done
	memory.Release(t.weight)
}

// start starts the tasks in order. The last one has the error of Next.
func (r Parallel) start(ctx context.Context, memory *semaphore.Weighted, tasks chan<- *task) {
	defer close(tasks)
	for weight := 1; ; {
		t := &task{weight: int64(weight), done: make(chan struct{})}
		if memory.Acquire(ctx, t.weight) != nil {
			t.weight = 0 // Next returns the error of ctx
		}
		tasks <- t
		passages, readErr := r.nextBlock(ctx)
		weight = max(1, min(len(passages), Workers(ctx)/2))
		go func() {
			defer close(t.done)
			var err error
			t.blocks, err = r.decodeAll(ctx, passages)
			t.err = cmp.Or(err, readErr)
		}()
		if readErr != nil {
			return
		}
	}
}

// nextBlock returns the passages of a block. They come before the error.
func (r Parallel) nextBlock(ctx context.Context) (passages []*Passage, err error) {
	for missing := 1; missing > 0 && len(passages) < maxJoined; {
		p, err := r.Next(ctx)
		if err != nil {
			return passages, err
		}
		if passages == nil {
			missing = r.Columns(p) * columnBytes
		}
		passages = append(passages, p)
		missing -= len(p.Text)
	}
	return passages, nil
}

// decodeAll decodes passages into one block if it can, or else into one each.
func (r Parallel) decodeAll(ctx context.Context, passages []*Passage) (blocks []block, err error) {
	defer func() {
		for _, p := range passages {
			oldPassages.Put(p)
		}
	}()
	if b, ok := r.decodeJoined(ctx, passages); ok {
		return []block{b}, nil
	}
	for _, p := range passages {
		b, err := r.decode(ctx, p)
		if err != nil {
			return blocks, err
		}
		if b.columns != nil {
			blocks = append(blocks, b)
		}
	}
	return blocks, nil
}

// decodeJoined decodes several passages as one. It gives up if a row has any defect: what becomes of
// such a row can depend on its passage, and must not depend on how passages are joined.
func (r Parallel) decodeJoined(ctx context.Context, passages []*Passage) (b block, ok bool) {
	if len(passages) < 2 {
		return block{}, false
	}
	all := join(passages)
	defer oldPassages.Put(all)
	b, err := r.decode(ctx, all)
	if err != nil || b.columns == nil || b.columns[0].Rows < len(all.Ends) {
		return block{}, false
	}
	ends := make([]int, len(passages))
	for i, p := range passages {
		ends[i] = p.Row + len(p.Ends) - all.Row
	}
	for i := range b.columns {
		// A column may have become JSON by way of float64, which would change its integers.
		if c := &b.columns[i]; c.Fault != "" || c.Kind == ipcfile.JSON {
			return block{}, false
		}
		b.columns[i].PassageEnds = ends
	}
	return b, true
}

func (r Parallel) decode(ctx context.Context, p *Passage) (block, error) {
	rows := oldRows.Get().(*format.Rows)
	rows.Reset(r.File, p.Row)
	if err := r.Decode(ctx, p, rows); err != nil {
		return block{}, err
	}
	columns, err := rows.Take()
	return block{columns, rows}, err
}
