package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// scheduler reads the files of one lane (one of a stream's parallel readers), and starts the tasks that transform
// their rows. It consists of three nested loops:
//
//   - run loops over ranges of files.
//   - readRange loops over windows. A window is as many rows as are loaded and shuffled together.
//   - startTasks loops over chunks. A chunk is the part of a window that one task transforms.
//
// Normally, each range is one full pass over the files assigned to the lane. If the run was resumed with a changed
// stream (for example, a new transform), the lane first reads its backlog: extra ranges with the rows that had not been
// delivered before the change.
type scheduler struct {
	lane       *lane
	session    *readSession // the session that receives the chunks
	backlog    bookmark.Backlog
	tasks      chan<- *chunkTask
	background *sync.WaitGroup // tracks the goroutines that the scheduler starts

	// hasPermit indicates that the lane has asked for another chunk, and no task has been started for it yet. Each task
	// needs such a permit, which limits how far the scheduler reads ahead.
	hasPermit bool
	// afterLostFile indicates that a missing file has been skipped. Later chunks may then differ from those in a
	// checkpoint, so each task gets a copy of this flag.
	afterLostFile bool
}

// awaitPermit blocks until the read-ahead limit allows another chunk of rows to be started. It returns immediately if
// an earlier permit is still unused.
func (s *scheduler) awaitPermit(ctx context.Context) error {
	if s.hasPermit {
		return nil
	}
	s.hasPermit = true // safe to set early, because the scheduler stops if acquirePermit fails
	return s.lane.acquirePermit(ctx, s.session)
}

// run reads files and starts transform tasks indefinitely, beginning at start. It returns only on error, including when
// it has cycled through all of the stream's files without finding a row.
func (s *scheduler) run(ctx context.Context, start bookmark.Bookmark) error {
	set := s.lane.set
	from := start.Position
	for emptyPasses := 0; emptyPasses <= set.maxEmptyPasses(); {
		fileRange := set.fileRangeAt(s.backlog, set.Lanes, s.lane.number, from)
		windows, err := s.readRange(ctx, fileRange, from)

		// ErrShortened means that the file was replaced by one that ends before from.Row. Normally, continue with the
		// next file. But if the checkpoint has rows at this very position, the lane must reproduce them, and fails.
		mustReproduce := from == start.Position && start.HasRows()
		if errors.Is(err, fault.ErrShortened) && !mustReproduce {
			nextFile := bookmark.Position{RangesLeft: from.RangesLeft, Pass: from.Pass, File: from.File + 1}
			windows, err = s.readRange(ctx, fileRange, nextFile)
		}
		if err != nil {
			return err
		}
		// Tell the receiver that the range has ended, so that it delivers the rows that it has held back.
		s.tasks <- &chunkTask{flush: true, afterLostFile: s.afterLostFile}

		if windows > 0 || from.InBacklog() {
			emptyPasses = 0 // an empty backlog range does not count, because it is not a full pass
		} else {
			emptyPasses++
		}
		from = s.backlog.NextRange(from)
	}
	return fmt.Errorf("pipeline: none of the files of stream %s contains a readable row; "+
		"restore any files that were deleted, emptied or corrupted", s.lane.stream.name)
}

// readRange reads fileRange one shuffle window at a time, beginning at the given position, and starts the tasks that
// transform each window. It returns the number of windows read.
func (s *scheduler) readRange(ctx context.Context, fileRange bookmark.FileRange, from bookmark.Position) (windows int, err error) {
	stream := s.lane.stream
	files := s.lane.set.filesForPass(fileRange.Lanes, fileRange.Lane, fileRange.Pass)
	files = files[:min(len(files), fileRange.EndFile)]
	if from.File >= len(files) {
		return 0, nil
	}
	scanner := stream.files.Scan(ctx, files[from.File:], from.Row, s.windowLimitFor(fileRange))
	defer scanner.Close()

	sorting := sortDetector{notifier: &stream.sorting} // only warns about files that are sorted by class
	for {
		if err := s.awaitPermit(ctx); err != nil { // do not load a window until the lane needs its rows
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
		sorting.checkWindow(ctx, loaded)

		w := s.prepareWindow(loaded, files, fileRange, from)
		// A backlog range may select rows from particular windows, and then ends with the last of those.
		isLastSelectedWindow := fileRange.SelectsRows() && bookmark.EndOf(w.Spans).Compare(fileRange.SelectionEnd()) >= 0
		if err := s.startTasks(ctx, w); err != nil || isLastSelectedWindow {
			return windows, err
		}
	}
}

// windowLimitFor returns the maximum size of a shuffle window in fileRange. Windows that are reread after a resume keep
// their original size, even if the packed length has changed.
func (s *scheduler) windowLimitFor(fileRange bookmark.FileRange) storage.WindowLimit {
	stream := s.lane.stream
	if fileRange.SelectsRows() { // the range selects rows from windows that were read before the change
		return stream.windowLimit(fileRange.PackedLength)
	}
	return stream.windowLimit(stream.packedLength())
}

// prepareWindow shuffles a newly loaded window of rows and filters out those that are not in fileRange. from is the
// position at which the scan of files began.
func (s *scheduler) prepareWindow(loaded *storage.Window, files []string, fileRange bookmark.FileRange, from bookmark.Position) *shuffleWindow {
	shiftFileIndexes(loaded, from.File)
	w := newWindow(s.lane.set, loaded, files, from.Pass, fileRange.Partition)
	w.start.RangesLeft = from.RangesLeft // the position in the backlog, or 0
	if fileRange.SelectsRows() {         // a backlog range that lists the rows still to deliver
		w.selectUndelivered(fileRange, files)
	}
	// A resumed run may skip the first from.Offset shuffled rows of its first window. If that window has shrunk, keep
	// at least one row, so that there is a chunk to compare with the checkpoint.
	if w.start.WindowStart() == from.WindowStart() {
		lastOffset := w.selected.Size() - 1
		w.start.Offset = max(0, min(from.Offset, lastOffset))
	}
	return w
}

// shiftFileIndexes adds first to each file index in w, converting indexes into files[first:] to indexes into the full
// file list.
func shiftFileIndexes(w *storage.Window, first int) {
	for i := range w.Spans {
		w.Spans[i].File += first
	}
}

// startTasks splits w into chunks and starts a goroutine to transform each, subject to the read-ahead limit. w is
// closed once they have all finished.
func (s *scheduler) startTasks(ctx context.Context, w *shuffleWindow) error {
	var running sync.WaitGroup
	closeWhenDone := func() {
		running.Wait()
		_ = w.Close() // nothing was written, so an error loses no data
	}
	defer s.background.Go(closeWhenDone)

	stream := s.lane.stream
	chunkRows := stream.inputRowsPerChunk(w)
	selectedRows := w.selected.Size()
	offsetLimit := selectedRows // chunks begin at offsets below this
	if len(w.partial) > 0 {
		// w.partial has the input rows whose output was partly delivered before a change. The first chunk finishes
		// them, so it is needed even if no other rows are selected.
		offsetLimit = max(offsetLimit, 1)
	}
	for offset := w.start.Offset; offset < offsetLimit; offset += chunkRows {
		if err := s.awaitPermit(ctx); err != nil {
			return err
		}
		s.hasPermit = false // this task uses it
		t := &chunkTask{done: make(chan struct{}), afterLostFile: s.afterLostFile}
		running.Go(func() {
			defer close(t.done)
			t.chunk, t.err = stream.makeChunk(ctx, w, offset, min(offset+chunkRows, selectedRows))
		})
		s.tasks <- t
	}
	return nil
}
