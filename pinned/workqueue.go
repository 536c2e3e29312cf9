package pinned

import "sync"

// workQueue stands in for a CUDA stream: it runs functions one after the other on a goroutine.
//
// Its queue is unbounded, so push never blocks. A function may only wait for
// functions pushed before it, in any queue. So one of them can always run, and
// queues never deadlock.
//
// The queue is a linked list instead of a buffered channel, for the sake of the race detector. A buffered
// channel also synchronizes receives with later sends, which would hide some missing waits in user code.
// The list only synchronizes in one direction, from push to the goroutine, so all of them are reported.
type workQueue struct {
	mu   sync.Mutex    // held by push
	last *link         // the empty link that the next push fills; nil once the queue is stopped
	done chan struct{} // closed when the goroutine has reached the end of a stopped queue
}

// A link is a node of the list. The goroutine waits on an empty link until push fills it.
type link struct {
	set  chan struct{} // closed when the fields below are set
	do   func()        // nil ends the queue
	next *link
}

func newWorkQueue() *workQueue {
	s := &workQueue{last: &link{set: make(chan struct{})}, done: make(chan struct{})}
	go s.run(s.last)
	return s
}

// run calls the queued functions, starting at l, until the queue is stopped.
func (s *workQueue) run(l *link) {
	defer func() {
		if l.do != nil {
			go s.run(l.next) // l.do called runtime.Goexit, so continue on a new goroutine
		}
	}()
	for {
		<-l.set
		if l.do == nil {
			close(s.done)
			return
		}
		l.do()
		l = l.next
	}
}

// push queues do. A nil function stops the queue. push returns false if the queue is already stopped.
func (s *workQueue) push(do func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.last
	if l == nil {
		return false
	}
	if do == nil {
		s.last = nil
	} else {
		s.last = &link{set: make(chan struct{})}
	}
	l.do, l.next = do, s.last
	close(l.set)
	return true
}

// mark returns a channel that is closed when everything pushed so far has run.
func (s *workQueue) mark() <-chan struct{} {
	passed := make(chan struct{})
	if !s.push(func() { close(passed) }) {
		return s.done
	}
	return passed
}

// end runs what is left in the queue and stops the goroutine.
func (s *workQueue) end() {
	s.push(nil)
	<-s.done
}
