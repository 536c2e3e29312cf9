package feed

import "sync"

// warnings carries warnings to Python. If it doesn't listen, they wait for its next call.
type warnings struct {
	mu      sync.Mutex
	send    func(string) // or nil
	first   func(string) // takes the place of send, unless it is nil
	waiting []string
}

func (w *warnings) add(text string) {
	w.mu.Lock()
	send := w.send
	if w.first != nil {
		send = w.first
	}
	if send == nil {
		w.waiting = append(w.waiting, text)
	}
	w.mu.Unlock()
	if send != nil {
		send(text)
	}
}

// sendTo sets the function that gets later warnings.
func (w *warnings) sendTo(send func(string)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.send = send
}

// redirect sends warnings to a function until its result is called.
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
