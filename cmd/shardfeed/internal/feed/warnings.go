package feed

import "sync"

// warnings carries warnings to Python, where each must arrive before the batches that it concerns.
//
// If Go makes the batches, a warning goes ahead of them on their socket. If Python makes them from
// rows, it waits for the next call of the loop. Answers to workers show that it waits, since the
// loop may take their batches in another order, or never.
type warnings struct {
	mu      sync.Mutex
	send    func(string) // or nil
	first   func(string) // takes the place of send, unless it is nil
	waiting []string
}

func (w *warnings) add(text string) {
	if send := w.route(text); send != nil {
		send(text) // without the mutex: it may block until the loop reads batches again
	}
}

// route passes a warning to a redirection, or lets it wait, or returns the function that must send it.
func (w *warnings) route(text string) func(string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.first != nil:
		w.first(text)
	case w.send == nil:
		w.waiting = append(w.waiting, text)
	default:
		return w.send
	}
	return nil
}

// sendTo sets the function that gets later warnings.
func (w *warnings) sendTo(send func(string)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.send = send
}

// redirect sends warnings to the socket of a call. When restore returns, all of them have been sent.
// Call it before the answer, after which Python no longer reads that socket.
func (w *warnings) redirect(send func(string)) (restore func()) {
	set := func(first func(string)) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.first = first
	}
	set(send)
	return func() { set(nil) }
}

// flush sends the warnings that wait.
func (w *warnings) flush(send func(string)) {
	w.mu.Lock()
	waiting := w.waiting
	w.waiting = nil
	w.mu.Unlock()
	for _, text := range waiting {
		send(text)
	}
}

// show sends the first warning that waits, if there is one. It goes on waiting.
func (w *warnings) show(send func(string)) {
	w.mu.Lock()
	waiting := w.waiting
	w.mu.Unlock()
	if len(waiting) > 0 {
		send(waiting[0])
	}
}
