package feed

import "sync"

// warningRouter delivers warnings to Python, each before the batches that it concerns. It uses the first route that
// applies:
//
//   - If the main Python process is blocked on a call that may warn, such as opening the dataset, warnings are sent
//     on that call's socket. See redirect.
//   - If Go builds the batches, warnings are sent on the message socket, ahead of the batches. See setSender.
//   - Otherwise, warnings are queued until the main process makes its next call. See flush. Workers must not drain
//     the queue, because a worker's batch may be consumed late or never. A worker only gets a copy of the first
//     warning, which prompts the main process to fetch the queue. See peek.
type warningRouter struct {
	mu       sync.Mutex
	send     func(warning) // set by setSender, or nil
	override func(warning) // set by redirect, or nil
	queued   []warning
}

// warning is a warning message to be issued in Python.
type warning struct {
	text            string
	isResumeWarning bool // true if it came from pipeline.Config.WarnResume, and becomes a Python ResumeWarning
}

// answerKind returns the protocol code that tells Python whether w is a ResumeWarning or an ordinary warning.
func (w warning) answerKind() int64 {
	if w.isResumeWarning {
		return resumeWarningAnswer
	}
	return warningAnswer
}

// add sends or queues an ordinary warning with the given text.
func (w *warningRouter) add(text string) { w.deliver(warning{text: text}) }

func (w *warningRouter) deliver(message warning) {
	if send := w.route(message); send != nil {
		send(message) // must not hold the mutex, since this may block until Python reads more batches
	}
}

// route sends message to the active redirect, or queues it if no sender is set. In both cases, it returns nil.
// Otherwise, it returns the sender, which may block, for the caller to invoke outside the lock.
func (w *warningRouter) route(message warning) func(warning) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.override != nil:
		w.override(message)
	case w.send == nil:
		w.queued = append(w.queued, message)
	default:
		return w.send
	}
	return nil
}

// setSender causes future warnings to be passed to send instead of being queued.
func (w *warningRouter) setSender(send func(warning)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.send = send
}

// redirect passes all warnings to send until restore is called. restore waits for any send in progress. When
// redirecting to a call's socket, call restore before sending the response, because Python then stops reading that
// socket.
func (w *warningRouter) redirect(send func(warning)) (restore func()) {
	set := func(override func(warning)) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.override = override
	}
	set(send)
	return func() { set(nil) }
}

// flush sends the queued warnings, and empties the queue.
func (w *warningRouter) flush(send func(warning)) {
	w.mu.Lock()
	queued := w.queued
	w.queued = nil
	w.mu.Unlock()
	for _, message := range queued {
		send(message)
	}
}

// peek sends the first queued warning, if there is one, and leaves it in the queue.
func (w *warningRouter) peek(send func(warning)) {
	w.mu.Lock()
	queued := w.queued
	w.mu.Unlock()
	if len(queued) > 0 {
		send(queued[0])
	}
}
