package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/shards"
)

// task is a block that is being made. One without a channel marks the end of a pass.
type task struct {
	done  chan struct{} // is closed when block or err is set
	block *block
	err   error
	gaps  bool // whether the run has skipped a lost file before it
}

// producer makes the blocks of a run. One goroutine reads windows and starts tasks, and another adds
// their blocks to the lane in order.
type producer struct {
	*lane
	run     *run
	tasks   chan *task
	working sync.WaitGroup
	claimed bool // whether the run counts a block as pending that has no task yet
	gaps    bool // for the next task

	// These belong to the goroutine that adds blocks.
	pass     int    // of the last block
	unfilled *block // a packed block that waits for more windows, or nil
	yield    yield
	counted  tally
}

// produce makes blocks from a bookmark on, as they are needed, until that fails or ctx ends.
func (l *lane) produce(ctx context.Context, r *run, from Bookmark) {
	p := &producer{lane: l, run: r, tasks: make(chan *task, l.order.pace.Load().Blocks)}
	p.pass = from.pass
	p.yield.fromStart = from.file == 0 && from.row == 0
	defer p.working.Wait()
	var readErr error
	p.working.Go(func() {
		defer close(p.tasks)
		readErr = p.readPasses(ctx, from)
	})
	err := p.addBlocks()
	if err == nil {
		err = readErr
	}
	l.fail(r, err)
	for range p.tasks { // so that the reading goroutine can end
	}
}

// addBlocks adds the block of each task. It returns nil after the last one.
func (p *producer) addBlocks() error {
	dry := drought{since: p.pass}
	for t := range p.tasks {
		if t.done == nil {
			if err := p.endPass(t.gaps); err != nil {
				return err
			}
			continue
		}
		<-t.done
		if t.err != nil {
			return t.err
		}
		if err := p.watch(&dry, t.block); err != nil {
			return err
		}
		if err := p.fill(t.block, t.gaps); err != nil {
			return err
		}
	}
	return nil
}

// fill packs a block and adds it, unless it has to wait for more windows: see isFull.
func (p *producer) fill(b *block, gaps bool) error {
	s := p.stream
	if s.packing == nil {
		return p.addBlock(b, gaps)
	}
	p.yield.inputs += b.inputs
	p.yield.documents += len(b.cuts)
	if p.unfilled != nil {
		p.unfilled.extend(b)
		b, p.unfilled = p.unfilled, nil
	}
	rows := s.group(b)
	if p.order.FullRows && !s.isFull(b, len(rows)) {
		p.unfilled = b
		p.release(p.run)
		return nil
	}
	p.packRows(b, rows, false)
	return p.addBlock(b, gaps)
}

// endPass adds the block that waits for more windows, if there is one.
func (p *producer) endPass(gaps bool) error {
	defer func() { p.yield = yield{fromStart: true} }()
	b := p.unfilled
	if b == nil {
		p.stream.warnOfPadding(p.order, p.yield, true)
		return nil
	}
	p.unfilled = nil
	b.claims = 0
	p.packRows(b, p.stream.group(b), true)
	return p.addBlock(b, gaps)
}

// packRows packs a block, and warns if the lane's rows have much padding.
func (p *producer) packRows(b *block, rows [][]groups.Cut, passEnded bool) {
	b.pack(rows)
	p.yield.blocks += min(1, len(rows))
	p.yield.rows += len(rows)
	p.yield.tokens += b.tokens
	p.stream.warnOfPadding(p.order, p.yield, passEnded)
}

// addBlock gives the lane its next block.
func (p *producer) addBlock(b *block, gaps bool) error {
	b.before = p.run.end // which only this goroutine changes
	p.count(&p.counted, b)
	p.pass = b.pass
	return p.add(p.run, b, gaps)
}

// drought is a run of blocks without rows.
type drought struct {
	since   int // the pass in which it began
	dropped int // rows
}

// manyDropped is the number of dropped rows from which a filter seems to drop everything.
const manyDropped = 1_000_000

// watch fails if a lane has read all files without getting a row, and warns long before that.
func (p *producer) watch(dry *drought, b *block) error {
	s := p.stream
	if len(b.cuts) > 0 && (s.packing == nil || b.tokens > 0) {
		*dry = drought{since: b.pass}
		return nil
	}
	if b.pass > dry.since+p.order.Lanes+1 {
		return s.nothingLeft("its files")
	}
	if dry.dropped < manyDropped && dry.dropped+b.inputs >= manyDropped {
		s.Options.Warn(fmt.Sprintf("%s: a lane has got nothing from its last %d rows, up to %s, and the batches wait for it: leave out files whose rows are all dropped", s.name, manyDropped, b.file))
	}
	dry.dropped += b.inputs
	return nil
}

// readPasses starts a task for each block. It returns only with an error.
func (p *producer) readPasses(ctx context.Context, start Bookmark) error {
	from := start.place
	for empty := 0; empty <= p.order.Lanes+1; from = (place{pass: from.pass + 1}) {
		windows, err := p.readPass(ctx, from)
		if start.isCut() && errors.Is(err, fault.ErrShortened) { // the file was replaced
			windows, err = p.readPass(ctx, place{pass: from.pass, file: from.file + 1})
		}
		if err != nil {
			return err
		}
		p.tasks <- &task{gaps: p.gaps}
		empty++
		if windows > 0 {
			empty = 0
		}
	}
	return fmt.Errorf("pipeline: %s: no file has a row that can be read: restore the files", p.stream.name)
}

// readPass starts the tasks for the rest of a pass, and returns the number of its windows.
func (p *producer) readPass(ctx context.Context, from place) (windows int, err error) {
	s := p.stream
	files := p.order.filesOf(p.number, from.pass)
	if from.file >= len(files) {
		return 0, nil
	}
	scanner := s.files.Scan(ctx, files[from.file:], from.row, s.windowLimit(s.length()))
	defer scanner.Close()
	var opening classes
	for ; ; windows++ {
		if err := p.claim(ctx); err != nil {
			return windows, err
		}
		began := time.Now()
		read, err := scanner.Next()
		s.Reading.Add(int64(time.Since(began)))
		if err == io.EOF {
			p.gaps = p.gaps || scanner.Gaps()
			return windows, nil
		}
		if err != nil {
			return windows, err
		}
		p.gaps = p.gaps || read.Gaps
		opening = s.watchSorting(ctx, opening, read)
		w := newWindow(p.order, read, files[from.file:], from.pass)
		w.place.file += from.file
		if w.place.file == from.file && w.place.row == from.row {
			w.place.offset = min(from.offset, len(w.rows)-1)
		}
		if err := p.startTasks(ctx, w, endOf(read, from.file)); err != nil {
			return windows, err
		}
	}
}

// endOf returns the row after a window. first is the file with which its scan has begun.
func endOf(w *shards.Window, first int) fileRow {
	last := w.Spans[len(w.Spans)-1]
	return fileRow{file: first + last.File, row: last.Row + last.Rows}
}

// claim waits until another block is needed.
func (p *producer) claim(ctx context.Context) error {
	if p.claimed {
		return nil
	}
	p.claimed = true
	return p.awaitNeed(ctx, p.run)
}

// startTasks starts the tasks for the blocks of a window, which it closes after the last one.
func (p *producer) startTasks(ctx context.Context, w *window, until fileRow) error {
	var using sync.WaitGroup
	defer p.working.Go(func() {
		using.Wait()
		_ = w.Close() // it was only read
	})
	size := p.stream.blockRows(w)
	for offset := w.place.offset; offset < len(w.rows); offset += size {
		if err := p.claim(ctx); err != nil {
			return err
		}
		p.claimed = false
		t := &task{done: make(chan struct{}), gaps: p.gaps}
		using.Go(func() {
			defer close(t.done)
			t.block, t.err = p.stream.makeBlock(ctx, w, offset, min(offset+size, len(w.rows)), until)
		})
		p.tasks <- t
	}
	return nil
}

// windowLimit returns the size of a window for a packed length, which is 0 without packing. A packed
// window has about 180 rows if a token is 4 bytes of text.
func (s *Stream) windowLimit(length int) shards.WindowLimit {
	switch {
	case s.Window > 0:
		return shards.WindowLimit{Rows: s.Window, Bytes: 1 << 30}
	case length > 0:
		return shards.WindowLimit{Rows: 1 << 17, Bytes: min(max(1<<20, 768*int64(length)), 32<<20)}
	}
	return shards.WindowLimit{Rows: 1 << 13, Bytes: 8 << 20}
}
