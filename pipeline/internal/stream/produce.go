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

// task is a section that is being made. A task whose done is nil marks the end of a pass.
type task struct {
	done    chan struct{} // is closed when section or err is set
	section *laneSection
	err     error
	gaps    bool // whether the production has skipped a lost file before it
}

// producer makes the sections of a production. One goroutine (readPasses) reads windows, and starts
// a task whenever the lane needs another section. The tasks work in parallel. A second goroutine
// (addSections) takes them in order, packs their sections, and adds them to the lane.
type producer struct {
	*lane
	production *production
	tasks      chan *task
	working    sync.WaitGroup
	claimed    bool // whether claim has reserved a pending section that has no task yet
	gaps       bool // whether a lost file was skipped so far

	// These belong to the goroutine that adds sections.
	pass     int          // of the last section
	unfilled *laneSection // a packed section that waits for more windows, or nil
	packed   packingStats
	counted  passCounter
}

// produce makes sections from a bookmark on, as they are needed, until that fails or ctx ends.
func (l *lane) produce(ctx context.Context, prod *production, from Bookmark) {
	p := &producer{lane: l, production: prod, tasks: make(chan *task, l.order.pace.Load().Sections)}
	p.pass = from.pass
	p.packed.fromStart = from.file == 0 && from.row == 0
	defer p.working.Wait()
	var readErr error
	p.working.Go(func() {
		defer close(p.tasks)
		readErr = p.readPasses(ctx, from)
	})
	err := p.addSections()
	if err == nil {
		err = readErr
	}
	l.fail(prod, err)
	for range p.tasks { // so that the reading goroutine can end
	}
}

// addSections waits for each task in turn, and adds its section. It returns nil once tasks is
// closed.
func (p *producer) addSections() error {
	empty := emptySections{since: p.pass}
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
		if err := p.watch(&empty, t.section); err != nil {
			return err
		}
		if err := p.fill(t.section, t.gaps); err != nil {
			return err
		}
	}
	return nil
}

// fill packs a section if the stream packs, and adds it to the lane. A section that isn't full
// waits for the next window instead: see fullrows.go.
func (p *producer) fill(sec *laneSection, gaps bool) error {
	s := p.stream
	if s.packing == nil {
		return p.addSection(sec, gaps)
	}
	p.packed.inputs += sec.inputs
	p.packed.documents += len(sec.pieces)
	if p.unfilled != nil {
		p.unfilled.extend(sec)
		sec, p.unfilled = p.unfilled, nil
	}
	rows := s.group(sec)
	if p.order.FullRows && !s.isFull(sec, len(rows)) {
		p.unfilled = sec
		p.release(p.production)
		return nil
	}
	p.packRows(sec, rows, false)
	return p.addSection(sec, gaps)
}

// endPass adds the section that waits for more windows, if there is one.
func (p *producer) endPass(gaps bool) error {
	defer func() { p.packed = packingStats{fromStart: true} }()
	sec := p.unfilled
	if sec == nil {
		p.stream.warnOfPadding(p.order, p.packed, true)
		return nil
	}
	p.unfilled = nil
	sec.claims = 0
	p.packRows(sec, p.stream.group(sec), true)
	return p.addSection(sec, gaps)
}

// packRows packs a section, and warns if the lane's rows have much padding.
func (p *producer) packRows(sec *laneSection, rows [][]groups.Segment, passEnded bool) {
	sec.pack(rows)
	p.packed.sections += min(1, len(rows))
	p.packed.rows += len(rows)
	p.packed.tokens += sec.tokens
	p.stream.warnOfPadding(p.order, p.packed, passEnded)
}

// addSection gives the lane its next section.
func (p *producer) addSection(sec *laneSection, gaps bool) error {
	sec.before = p.production.end // which only this goroutine changes
	p.count(&p.counted, sec)
	p.pass = sec.pass
	return p.add(p.production, sec, gaps)
}

// emptySections describes the sections without rows that a lane has made since its last row.
type emptySections struct {
	since   int // the pass of that row, or the one in which the production began
	dropped int // the stored rows that were read for them
}

// manyDropped is the number of dropped rows from which a filter seems to drop everything.
const manyDropped = 1_000_000

// watch counts empty sections. It fails once the lane has read all groups without getting a row,
// and warns after manyDropped stored rows.
func (p *producer) watch(empty *emptySections, sec *laneSection) error {
	s := p.stream
	if len(sec.pieces) > 0 && (s.packing == nil || sec.tokens > 0) {
		*empty = emptySections{since: sec.pass}
		return nil
	}
	if sec.pass > empty.since+p.order.Lanes+1 {
		return s.nothingLeft("its files")
	}
	if empty.dropped < manyDropped && empty.dropped+sec.inputs >= manyDropped {
		s.Options.Warn(fmt.Sprintf("%s: a lane has got nothing from its last %d rows, up to %s, and the batches wait for it: leave out files whose rows are all dropped", s.name, manyDropped, sec.file))
	}
	empty.dropped += sec.inputs
	return nil
}

// readPasses starts a task for each section. It returns only with an error.
func (p *producer) readPasses(ctx context.Context, start Bookmark) error {
	from := start.readPosition
	for empty := 0; empty <= p.order.Lanes+1; from = (readPosition{pass: from.pass + 1}) {
		windows, err := p.readPass(ctx, from)
		if start.isJump() && errors.Is(err, fault.ErrShortened) { // the file was replaced
			windows, err = p.readPass(ctx, readPosition{pass: from.pass, file: from.file + 1})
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
func (p *producer) readPass(ctx context.Context, from readPosition) (windows int, err error) {
	s := p.stream
	files := p.order.filesOf(p.number, from.pass)
	if from.file >= len(files) {
		return 0, nil
	}
	scanner := s.files.Scan(ctx, files[from.file:], from.row, s.windowLimit(s.length()))
	defer scanner.Close()
	var opening histograms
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
		w.start.file += from.file
		if w.start.file == from.file && w.start.row == from.row {
			w.start.offset = min(from.offset, len(w.rows)-1)
		}
		if err := p.startTasks(ctx, w, endOf(read, from.file)); err != nil {
			return windows, err
		}
	}
}

// endOf returns the stored row after a window. first is the index of the file at which the scan
// began.
func endOf(w *shards.Window, first int) fileRow {
	last := w.Spans[len(w.Spans)-1]
	return fileRow{file: first + last.File, row: last.Row + last.Rows}
}

// claim waits until the lane needs another section, and reserves it. Further calls return at once
// until startTasks has used the reservation.
func (p *producer) claim(ctx context.Context) error {
	if p.claimed {
		return nil
	}
	p.claimed = true
	return p.awaitNeed(ctx, p.production)
}

// startTasks starts the tasks for the sections of a window, which it closes after the last one.
func (p *producer) startTasks(ctx context.Context, w *window, until fileRow) error {
	var using sync.WaitGroup
	defer p.working.Go(func() {
		using.Wait()
		_ = w.Close() // it was only read
	})
	size := p.stream.sectionRows(w)
	for offset := w.start.offset; offset < len(w.rows); offset += size {
		if err := p.claim(ctx); err != nil {
			return err
		}
		p.claimed = false
		t := &task{done: make(chan struct{}), gaps: p.gaps}
		using.Go(func() {
			defer close(t.done)
			t.section, t.err = p.stream.makeSection(ctx, w, offset, min(offset+size, len(w.rows)), until)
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
