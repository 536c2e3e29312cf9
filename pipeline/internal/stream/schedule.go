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
	"github.com/shardfeed/shardfeed/shards"
)

// scheduler reads the files of one lane (one of a stream's independent sequences of rows), and starts the tasks
// that transform their rows. It consists of three nested loops:
//
//   - run loops over stretches. A stretch is a list of files that are read one after another.
//   - readStretch loops over windows. A window is as many rows as are loaded and shuffled together.
//   - startTasks loops over sections. A section is the part of a window that one task transforms.
//
// Normally, each stretch is one full pass over the files assigned to the lane. If the run was resumed with a
// change, such as a new transform, the lane first reads its backlog: extra stretches with the rows that had not
// been delivered before the change.
type scheduler struct {
	lane       *lane
	session    *readSession // the session that receives the sections
	backlog    bookmark.Backlog
	tasks      chan<- *task
	background *sync.WaitGroup // tracks the goroutines that the scheduler starts

	hasReservation bool // whether the lane has asked for a section whose task has not been started yet
	afterLostFile  bool // whether a missing file has been skipped
}

// run reads one stretch after another, beginning at start. A lane is endless, so run returns only on an error.
func (s *scheduler) run(ctx context.Context, start bookmark.Bookmark) error {
	order := s.lane.order
	from := start.Position
	for emptyPasses := 0; emptyPasses <= order.maxEmptyPasses(); {
		stretch := order.stretchAt(s.backlog, order.Lanes, s.lane.number, from)
		windows, err := s.readStretch(ctx, stretch, from)

		// If the file was replaced by one that ends before from.Row, continue with the next file. But if the start
		// bookmark describes rows at this exact position, those rows cannot be reproduced, so return the error. A
		// jump is a bookmark that has only a position, and no rows to reproduce.
		maySkipFile := from != start.Position || start.IsJump()
		if errors.Is(err, fault.ErrShortened) && maySkipFile {
			nextFile := bookmark.Position{Stretch: from.Stretch, Pass: from.Pass, File: from.File + 1}
			windows, err = s.readStretch(ctx, stretch, nextFile)
		}
		if err != nil {
			return err
		}
		// Tell the receiver that the stretch has ended, so that it delivers the rows that it has held back.
		s.tasks <- &task{flush: true, afterLostFile: s.afterLostFile}

		if windows > 0 || from.InBacklog() {
			emptyPasses = 0
		} else {
			emptyPasses++
		}
		from = s.backlog.NextStretch(from)
	}
	return fmt.Errorf("pipeline: %s: none of the files contains a readable row; restore the files", s.lane.stream.name)
}

// readStretch reads a stretch from the given position to its end, and starts the tasks for each window. It
// returns the number of windows read.
func (s *scheduler) readStretch(ctx context.Context, stretch bookmark.Stretch, from bookmark.Position) (windows int, err error) {
	stream := s.lane.stream
	files := s.lane.order.passFiles(stretch.Lanes, stretch.Lane, stretch.Pass)
	files = files[:min(len(files), stretch.EndFile)]
	if from.File >= len(files) {
		return 0, nil
	}
	packedLength := stream.packedLength()
	if stretch.SelectsRows() {
		// This backlog stretch selects rows from the windows that were open before the change. The window size
		// depends on the packed length, so use the length of that time.
		packedLength = stretch.Length
	}
	scanner := stream.files.Scan(ctx, files[from.File:], from.Row, stream.windowLimit(packedLength))
	defer scanner.Close()

	var firstHistograms histograms // used only to warn about files that are sorted by class
	for {
		// Do not load a window until the lane needs its rows. The next task to start uses this reservation.
		if err := s.reserveSection(ctx); err != nil {
			return windows, err
		}
		began := time.Now()
		loaded, err := scanner.Next()
		stream.Reading.Add(int64(time.Since(began)))
		if err == io.EOF {
			// Gaps reports whether the scanner has skipped rows, such as those of a missing file.
			s.afterLostFile = s.afterLostFile || scanner.Gaps()
			return windows, nil
		}
		if err != nil {
			return windows, err
		}
		windows++
		s.afterLostFile = s.afterLostFile || loaded.Gaps
		firstHistograms = stream.checkWindowSorting(ctx, firstHistograms, loaded)

		w := s.prepareWindow(loaded, files, stretch, from)
		isLastSelectedWindow := stretch.SelectsRows() && bookmark.EndOf(w.Spans).Compare(stretch.SelectionEnd()) >= 0
		if err := s.startTasks(ctx, w); err != nil || isLastSelectedWindow {
			return windows, err
		}
	}
}

// prepareWindow shuffles the loaded rows, and determines which of them to transform. from is the position at
// which the scanner started.
func (s *scheduler) prepareWindow(loaded *shards.Window, files []string, stretch bookmark.Stretch, from bookmark.Position) *window {
	shiftFileIndexes(loaded, from.File)
	w := newWindow(s.lane.order, loaded, files, from.Pass, stretch.Share)
	w.start.Stretch = from.Stretch
	if stretch.SelectsRows() {
		w.pick(stretch, files)
	}
	// A resumed run may start in the middle of its first window. If that window has shrunk, keep at least one
	// row, so that there is a section to compare with the saved state.
	if w.start.File == from.File && w.start.Row == from.Row {
		lastOffset := w.picked.Size() - 1 // w.picked is the set of rows to transform
		w.start.Offset = max(0, min(from.Offset, lastOffset))
	}
	return w
}

// shiftFileIndexes converts the file indexes of a window that was read from files[first:] to indexes in files.
func shiftFileIndexes(w *shards.Window, first int) {
	for i := range w.Spans {
		w.Spans[i].File += first
	}
}

// startTasks starts a task for each section of a window. The window is closed once these tasks have finished.
func (s *scheduler) startTasks(ctx context.Context, w *window) error {
	var running sync.WaitGroup
	closeWhenDone := func() {
		running.Wait()
		_ = w.Close() // it was only read
	}
	defer s.background.Go(closeWhenDone)

	stream := s.lane.stream
	sectionRows := stream.sectionRows(w)
	rows := w.picked.Size()
	end := rows
	if len(w.partial) > 0 {
		// The first section also finishes partially delivered rows, so it is needed even if rows is 0.
		end = max(end, 1)
	}
	for offset := w.start.Offset; offset < end; offset += sectionRows {
		if err := s.reserveSection(ctx); err != nil {
			return err
		}
		s.hasReservation = false // this task uses it
		t := &task{done: make(chan struct{}), afterLostFile: s.afterLostFile}
		running.Go(func() {
			defer close(t.done)
			t.section, t.err = stream.makeSection(ctx, w, offset, min(offset+sectionRows, rows))
		})
		s.tasks <- t
	}
	return nil
}

// reserveSection blocks until the lane needs another section, which limits how far the scheduler reads ahead. It
// returns immediately if the previous reservation is still unused.
func (s *scheduler) reserveSection(ctx context.Context) error {
	if s.hasReservation {
		return nil
	}
	s.hasReservation = true
	return s.lane.awaitNeed(ctx, s.session)
}

// windowLimit returns the maximum size of a window. packedLength is the number of tokens in a packed row, or 0
// without packing.
func (s *Stream) windowLimit(packedLength int) shards.WindowLimit {
	switch {
	case s.Window > 0:
		return shards.WindowLimit{Rows: s.Window, Bytes: 1 << 30}
	case packedLength > 0:
		// At 4 bytes of text per token, 768*packedLength bytes fill 768/4 = 192 packed rows.
		return shards.WindowLimit{Rows: 1 << 17, Bytes: min(max(1<<20, 768*int64(packedLength)), 32<<20)}
	}
	return shards.WindowLimit{Rows: 1 << 13, Bytes: 8 << 20}
}
