package stream

import (
	"context"
	"sync"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file starts the producer of a lane: the background goroutines that turn files into rows.
//
// A lane is one of the independent sequences of rows that a stream is divided into. Its rows are produced in
// chunks called sections, in three stages:
//
//  1. The scheduler (schedule.go) reads the files, and starts a task whenever the lane needs more rows.
//  2. Each task runs the user's transform on some rows, which yields a section. Tasks run in parallel.
//  3. The assembler (assemble.go) collects the sections in their original order, packs them if the stream is
//     packed, and hands them to the lane.

// task is a message from the scheduler to the assembler. It is either a section that is being computed, or a
// request to flush.
type task struct {
	// flush means that the scheduler has finished a list of files, so the assembler must hand over any rows
	// that it has held back. Such a task has no section and no done channel.
	flush bool

	done    chan struct{} // closed once section or err is set
	section *laneSection
	err     error

	afterLostFile bool // whether the scheduler skipped a missing file at any time before this task
}

// produce adds sections to session, starting at the saved position from, until an error occurs or ctx is done.
// backlog lists rows that must be read before the lane's regular files, and is usually empty.
func (l *lane) produce(ctx context.Context, session *readSession, from bookmark.Bookmark, backlog bookmark.Backlog) {
	tasks := make(chan *task, l.order.pace.Load().Sections)
	var background sync.WaitGroup
	defer background.Wait()

	sched := &scheduler{lane: l, session: session, backlog: backlog, tasks: tasks, background: &background}
	var readErr error
	background.Go(func() {
		defer close(tasks)
		readErr = sched.run(ctx, from)
	})

	err := newAssembler(l, session, from, backlog.Holes).run(tasks)
	if err == nil { // the scheduler stopped first
		err = readErr
	}
	l.fail(session, err)

	// Drain the channel, so that a scheduler that is blocked on it can exit.
	for range tasks {
	}
}
