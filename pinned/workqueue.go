package pinned

import "sync"

// workQueue stands in for a CUDA stream: it runs functions one after the other on a goroutine.
//
// Its queue is unbounded, so push never blocks. A function may only wait for
// functions pushed before it, in any queue. So the oldest unfinished function can
// always run, and queues never deadlock.
//
// The queue is a linked list instead of a buffered channel, for the sake of the race detector. A buffered
// channel also synchronizes receives with later sends, which would hide some missing waits in user code.
// The list only synchronizes in one direction, from push to the goroutine, so every missing wait is reported.
type workQueue struct {
	mu   sync.Mutex    // protects last
	last *queueNode    // the empty node that the next push fills; nil once the queue is stopped
	done chan struct{} // closed when the goroutine has reached the end of a stopped queue
}

// A queueNode is an element of a work queue's linked list. The list ends in an empty node, on which the worker
// goroutine blocks until the next function is pushed.
type queueNode struct {
	filled chan struct{} // closed when the fields below are set
	fn     func()        // the function to run; nil marks the end of a stopped queue
	next   *queueNode
}

func newQueueNode() *queueNode { return &queueNode{filled: make(chan struct{})} }

func newWorkQueue() *workQueue {
	q := &workQueue{last: newQueueNode(), done: make(chan struct{})}
	go q.run(q.last)
	return q
}

// run calls the queued functions, starting at current, until the queue is stopped.
func (q *workQueue) run(current *queueNode) {
	defer func() {
		// If current.fn has ended this goroutine with runtime.Goexit, as t.FailNow does, continue on a new one.
		if exitedEarly := current.fn != nil; exitedEarly {
			go q.run(current.next)
		}
	}()
	for {
		<-current.filled
		if current.fn == nil {
			close(q.done)
			return
		}
		current.fn()
		current = current.next
	}
}

// push appends fn, which must not be nil, to the queue. It returns false if the queue has been stopped.
func (q *workQueue) push(fn func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.last == nil {
		return false
	}
	current := q.last
	q.last = newQueueNode()
	current.fn, current.next = fn, q.last
	close(current.filled)
	return true
}

// barrier returns a channel that is closed once all functions queued so far have run.
func (q *workQueue) barrier() <-chan struct{} {
	reached := make(chan struct{})
	if !q.push(func() { close(reached) }) {
		return q.done
	}
	return reached
}

// stop closes the queue and waits for the remaining functions to run. It is safe to call more than once.
func (q *workQueue) stop() {
	q.mu.Lock()
	if q.last != nil {
		close(q.last.filled) // without a function, so the node marks the end
		q.last = nil
	}
	q.mu.Unlock()
	<-q.done
}
