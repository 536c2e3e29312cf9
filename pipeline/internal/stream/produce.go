package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/shards"
)

// task is a section that is being made. A task whose done is nil marks the end of a stretch.
// A stretch is one entry of the backlog. After the backlog, each pass counts as one stretch.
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
	backlog    bookmark.Backlog
	tasks      chan *task
	working    sync.WaitGroup
	claimed    bool // whether claim has reserved a pending section that has no task yet
	gaps       bool // whether a lost file was skipped so far

	// These belong to the goroutine that adds sections.
	pass     int             // the pass of the last section
	losses   bookmark.Losses // the documents that the lane has left out so far
	unfilled *laneSection    // a packed section that waits for more windows, or nil
	packed   packingStats
	counted  passCounter
}

// produce makes sections from a bookmark on, as they are needed, until that fails or ctx ends.
func (l *lane) produce(ctx context.Context, prod *production, from bookmark.Bookmark, backlog bookmark.Backlog) {
	p := &producer{lane: l, production: prod, backlog: backlog, losses: from.Losses, tasks: make(chan *task, l.order.pace.Load().Sections)}
	p.pass = from.Pass
	p.packed.fromStart = from.Position == bookmark.Position{Pass: from.Pass}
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

// fill packs a section if the stream packs, and adds it to the lane. If the section has too few documents
// to pack well, fill keeps it, and merges the next one into it: see fullrows.go.
func (p *producer) fill(sec *laneSection, gaps bool) error {
	s := p.stream
	if s.packing == nil {
		return p.addSection(sec, gaps)
	}
	if sec.Stretch == 0 { // a backlog has only parts of windows, which would distort the statistics
		p.packed.inputs += sec.inputs
		p.packed.documents += len(sec.pieces)
	}
	if p.unfilled != nil {
		p.unfilled.extend(sec)
		sec, p.unfilled = p.unfilled, nil
	}
	rows := s.group(sec)
	if !s.isComplete(p.order, sec, len(rows)) {
		p.unfilled = sec
		p.release(p.production)
		return nil
	}
	p.packRows(sec, rows, false)
	return p.addSection(sec, gaps)
}

// endPass ends a pass or a stretch. No section extends beyond it, so endPass packs and adds the unfilled
// one.
func (p *producer) endPass(gaps bool) error {
	defer func() { p.packed = packingStats{fromStart: true} }()
	sec := p.unfilled
	if sec == nil {
		p.stream.warnOfPadding(p.order, p.packed, true)
		return nil
	}
	p.unfilled = nil
	sec.claims = 0 // fill has already released its reservation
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
	sec.place(p.production.end, p.backlog.Holes) // only this goroutine changes the end
	sec.losses = p.losses
	p.losses = p.losses.Plus(sec.ownLosses())
	p.count(&p.counted, sec)
	p.pass = sec.Pass
	return p.add(p.production, sec, gaps)
}

// emptySections describes the sections without rows that a lane has made since its last row.
type emptySections struct {
	since   int // the pass of that row, or the one in which the production began
	dropped int // the stored rows that were read for them
}

// manyDropped is how many consecutive rows a filter may drop before it is suspected of dropping
// everything.
const manyDropped = 1_000_000

// watch counts empty sections. It fails once the lane has read all groups without getting a row,
// and warns after manyDropped stored rows.
func (p *producer) watch(empty *emptySections, sec *laneSection) error {
	s := p.stream
	// A section of the backlog (Stretch > 0) never counts as empty, since it may have only rows that the
	// filter drops.
	if sec.Stretch > 0 || len(sec.pieces) > 0 && (s.packing == nil || sec.tokens > 0) {
		*empty = emptySections{since: sec.Pass}
		return nil
	}
	if sec.Pass > empty.since+p.order.Lanes+1 {
		return s.nothingLeft("the input files")
	}
	if empty.dropped < manyDropped && empty.dropped+sec.inputs >= manyDropped {
		s.Options.Warn(fmt.Sprintf("%s: loading is stalled because %d consecutive input rows produced no output (now "+
			"reading file %s); exclude files whose rows are all filtered out", s.name, manyDropped, sec.file))
	}
	empty.dropped += sec.inputs
	return nil
}

// readPasses starts a task for each section of the backlog, and then of the lane's passes. It returns only
// with an error.
func (p *producer) readPasses(ctx context.Context, start bookmark.Bookmark) error {
	from := start.Position
	// empty counts consecutive passes without a window. Beyond Lanes+1, the lane has tried all files.
	for empty := 0; empty <= p.order.Lanes+1; {
		current := p.order.stretchAt(p.backlog, p.order.Lanes, p.number, from)
		windows, err := p.readStretch(ctx, current, from)
		// If a replaced file now ends before from.Row, continue with the next file. The error stays if a
		// bookmarked section begins there, because that section can't be made again.
		if (start.IsJump() || from != start.Position) && errors.Is(err, fault.ErrShortened) {
			windows, err = p.readStretch(ctx, current, bookmark.Position{Stretch: from.Stretch, Pass: from.Pass, File: from.File + 1})
		}
		if err != nil {
			return err
		}
		p.tasks <- &task{gaps: p.gaps}
		empty++
		if windows > 0 || from.Stretch > 0 {
			empty = 0
		}
		if from.Stretch > 0 {
			// Go to the next stretch. from.Stretch counts down: with 3 stretches, it is 3 at index 0 and 1 at index
			// 2.
			from = p.backlog.Start(len(p.backlog.Stretches) - from.Stretch + 1)
		} else {
			from = bookmark.Position{Pass: from.Pass + 1}
		}
	}
	return fmt.Errorf("pipeline: %s: none of the files contains a readable row; restore the files", p.stream.name)
}

// readStretch starts the tasks for the rest of a stretch, and returns the number of its windows.
func (p *producer) readStretch(ctx context.Context, current bookmark.Stretch, from bookmark.Position) (windows int, err error) {
	s := p.stream
	files := p.order.filesAmong(current.Lanes, current.Lane, current.Pass)
	files = files[:min(len(files), current.EndFile)]
	if from.File >= len(files) {
		return 0, nil
	}
	limit := s.windowLimit(s.length())
	if current.Windows != nil {
		limit = s.windowLimit(current.Length)
	}
	scanner := s.files.Scan(ctx, files[from.File:], from.Row, limit)
	defer scanner.Close()
	var firstHistograms histograms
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
		firstHistograms = s.watchSorting(ctx, firstHistograms, read)
		countFrom(read, from.File)
		w := newWindow(p.order, read, files, from.Pass, current.Share)
		w.start.Stretch = from.Stretch
		if current.Windows != nil {
			w.pick(current, files)
		}
		// Only the bookmarked window begins at an offset. The offset is capped, so that a window that has shrunk
		// still gives a section to compare with the bookmark.
		if w.start.File == from.File && w.start.Row == from.Row {
			w.start.Offset = max(0, min(from.Offset, w.picked.Size()-1))
		}
		isLast := current.Windows != nil && bookmark.EndOf(w.Spans).Compare(current.Windows[len(current.Windows)-1].End()) >= 0
		if err := p.startTasks(ctx, w); err != nil || isLast {
			return windows + 1, err
		}
	}
}

// countFrom makes a window's file indexes relative to the whole pass. The scanner counts from the file at
// which it began, whose index in the pass is first.
func countFrom(w *shards.Window, first int) {
	for i := range w.Spans {
		w.Spans[i].File += first
	}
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
func (p *producer) startTasks(ctx context.Context, w *window) error {
	var using sync.WaitGroup
	defer p.working.Go(func() {
		using.Wait()
		_ = w.Close() // it was only read
	})
	size := p.stream.sectionRows(w)
	rows := w.picked.Size()
	hasPieces := len(w.partial) > 0
	// A window without picked rows still needs one section if it has partly delivered units to finish.
	for offset := w.start.Offset; offset < rows || offset == 0 && hasPieces; offset += size {
		if err := p.claim(ctx); err != nil {
			return err
		}
		p.claimed = false
		t := &task{done: make(chan struct{}), gaps: p.gaps}
		using.Go(func() {
			defer close(t.done)
			t.section, t.err = p.stream.makeSection(ctx, w, offset, min(offset+size, rows))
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
