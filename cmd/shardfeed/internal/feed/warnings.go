package feed

import "sync"

// warnings carries warnings to Python. Each must arrive before the batches that it concerns. There are
// three routes:
//
//   - While the loop waits for a call that may warn, such as the Request, warnings go to that call's socket.
//     See redirect.
//   - Otherwise, if Go makes the batches, they go on the message socket, ahead of the batches. See sendTo.
//   - Otherwise they are queued, until the loop's next call takes them. See flush. A worker must not take
//     them, because the loop may use that worker's batch late, or never. A worker's call only gets a copy
//     of the first, which tells the loop to call. See peek.
type warnings struct {
	mu       sync.Mutex
	send     func(warning) // set by sendTo, or nil
	override func(warning) // set by redirect, or nil
	queued   []warning
}

// warning is a message with its category.
type warning struct {
	text     string
	ofResume bool // whether it comes from pipeline.Config.WarnResume, and becomes a ResumeWarning in Python
}

// answerKind returns the kind of the answer that carries the warning on a call socket.
func (w warning) answerKind() int64 {
	if w.ofResume {
		return resumeWarningAnswer
	}
	return warningAnswer
}

// add delivers an ordinary warning.
func (w *warnings) add(text string) { w.deliver(warning{text: text}) }

func (w *warnings) deliver(message warning) {
	if send := w.route(message); send != nil {
		send(message) // without the mutex: it may block until the loop reads batches again
	}
}

// route sends a redirected warning, or queues the warning. If it does neither, it returns the function that
// the caller must send it with.
func (w *warnings) route(message warning) func(warning) {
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

// sendTo sets the function that gets later warnings.
func (w *warnings) sendTo(send func(warning)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.send = send
}

// redirect sends warnings to the socket of a call. When restore returns, all of them have been sent.
// Call it before the answer, after which Python no longer reads that socket.
func (w *warnings) redirect(send func(warning)) (restore func()) {
	set := func(override func(warning)) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.override = override
	}
	set(send)
	return func() { set(nil) }
}

// flush sends the queued warnings, and empties the queue.
func (w *warnings) flush(send func(warning)) {
	w.mu.Lock()
	queued := w.queued
	w.queued = nil
	w.mu.Unlock()
	for _, message := range queued {
		send(message)
	}
}

// peek sends the first queued warning, if there is one, and leaves it in the queue.
func (w *warnings) peek(send func(warning)) {
	w.mu.Lock()
	queued := w.queued
	w.mu.Unlock()
	if len(queued) > 0 {
		send(queued[0])
	}
}
