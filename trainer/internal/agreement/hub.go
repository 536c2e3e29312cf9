package agreement

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

// Hub compares the calls of all ranks. It runs on rank 0.
type Hub struct {
	name string // of the package that makes the calls, for errors

	mu      sync.Mutex
	changed sync.Cond
	ranks   []member
	calls   map[uint64]*call // that some ranks have made, but not all
	last    collective.Op    // the last call that all have made
	broken  string           // why the group is broken
	serving sync.WaitGroup
}

// member is the state of a rank.
type member struct {
	out  *outbox // nil before it has connected
	left bool
	gone bool // it has left, or its connection has ended
}

// call is what the ranks have posted under one number.
type call struct {
	posts []*message // by rank
	made  int        // how many ranks have made it
}

// NewHub returns a hub for a number of ranks. Errors begin with name.
func NewHub(name string, ranks int) *Hub {
	h := &Hub{name: name, ranks: make([]member, ranks), calls: map[uint64]*call{}}
	h.changed.L = &h.mu
	return h
}

// Serve serves a rank's connection in the background.
func (h *Hub) Serve(rank int, c net.Conn) {
	h.serving.Go(func() {
		out := newOutbox(c)
		defer out.close()
		if !h.enter(rank, out) {
			return
		}
		for err := error(nil); err == nil; {
			var m message
			if m, err = read(c, maxSize); err == nil {
				err = h.handle(rank, m)
			}
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		h.ranks[rank].gone = true
		h.changed.Broadcast()
	})
}

// enter adds a rank. It returns false if the rank is there already.
func (h *Hub) enter(rank int, out *outbox) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ranks[rank].out != nil {
		return false
	}
	h.ranks[rank].out = out
	if h.broken != "" {
		out.put(message{kind: broken, payload: []byte(h.broken)})
	}
	return true
}

var errProtocol = errors.New("agreement: internal error: received an unexpected message from another rank")

func (h *Hub) handle(rank int, m message) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch m.kind {
	case posted:
		return h.post(rank, m)
	case asked:
		var list []byte
		for r := range h.ranks {
			if !h.made(r, m.number) {
				list = binary.BigEndian.AppendUint32(list, uint32(r))
			}
		}
		h.ranks[rank].out.put(message{kind: late, number: m.number, payload: list})
	case leave:
		h.ranks[rank].left, h.ranks[rank].gone = true, true
		h.changed.Broadcast()
		for n := range h.calls {
			h.checkLeft(n)
		}
	default:
		return errProtocol
	}
	return nil
}

// made reports whether a rank has made a call. If no rank waits for the call,
// it returns true.
func (h *Hub) made(rank int, number uint64) bool {
	c := h.calls[number]
	return c == nil || c.posts[rank] != nil
}

func (h *Hub) post(rank int, m message) error {
	c := h.calls[m.number]
	if c == nil {
		c = &call{posts: make([]*message, len(h.ranks))}
		h.calls[m.number] = c
	}
	if c.posts[rank] != nil {
		return errProtocol
	}
	c.posts[rank] = &m
	if c.made++; c.made < len(h.ranks) {
		h.checkLeft(m.number)
		return nil
	}
	delete(h.calls, m.number)
	if words := collective.Mismatch(len(h.ranks), func(r int) collective.Op { return c.posts[r].post }); words != "" {
		if m.number > 1 {
			words += fmt.Sprintf("; call %d was %v on all ranks", m.number-1, h.last)
		}
		h.fail(fmt.Sprintf("%s: collective mismatch at call %d: %s; "+
			"all ranks must make the same calls in the same order, including calls to Alloc", h.name, m.number, words))
		return nil
	}
	h.last = m.post
	reply := message{kind: agreed, number: m.number}
	if m.post.Kind == collective.AllGather {
		reply.kind, reply.payload = c.gathered()
	}
	h.send(reply)
	return nil
}

// gathered returns the answer to an all-gather that all ranks have posted.
func (c *call) gathered() (answer kind, payload []byte) {
	needsHub := func(m *message) bool { return len(m.payload) > 0 || m.post != c.posts[0].post }
	if !slices.ContainsFunc(c.posts, needsHub) {
		return agreed, nil
	}
	all := make([][]byte, len(c.posts))
	for rank, m := range c.posts {
		if len(m.payload) == 0 && m.post.Length > 0 {
			return unequal, nil
		}
		all[rank] = m.payload
	}
	return agreed, join(all)
}

// checkLeft breaks the group if a rank has left without making a call that
// others have made.
func (h *Hub) checkLeft(number uint64) {
	var left []int
	for r, m := range h.ranks {
		if m.left && !h.made(r, number) {
			left = append(left, r)
		}
	}
	if left == nil {
		return
	}
	for _, p := range h.calls[number].posts {
		if p != nil {
			h.fail(fmt.Sprintf("%s: %v (call %d): %s left the group", h.name, p.post, number, collective.RanksHave(left)))
			return
		}
	}
}

func (h *Hub) fail(why string) {
	if h.broken == "" {
		h.broken = why
		h.send(message{kind: broken, payload: []byte(why)})
	}
}

// send sends a message to all ranks.
func (h *Hub) send(m message) {
	b := m.encode()
	for _, r := range h.ranks {
		if r.out != nil {
			r.out.bytes(b)
		}
	}
}

// Left waits until all ranks have left or lost their connection, or until ctx
// has ended. It returns the ranks that are still there.
func (h *Hub) Left(ctx context.Context) (here []int) {
	defer wake(ctx, &h.changed)()
	h.mu.Lock()
	defer h.mu.Unlock()
	for {
		here = nil
		for r, m := range h.ranks {
			if !m.gone {
				here = append(here, r)
			}
		}
		if here == nil || ctx.Err() != nil {
			return here
		}
		h.changed.Wait()
	}
}

// wake wakes those who wait on c when ctx ends, until stop is called.
func wake(ctx context.Context, c *sync.Cond) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		c.L.Lock()
		defer c.L.Unlock()
		c.Broadcast()
	})
}

// Close sends the queued messages, until ctx has ended, and ends all
// connections.
func (h *Hub) Close(ctx context.Context) {
	h.mu.Lock()
	ranks := slices.Clone(h.ranks)
	h.mu.Unlock()
	for _, r := range ranks {
		if r.out != nil {
			r.out.flush(ctx)
		}
	}
	for _, r := range ranks {
		if r.out != nil {
			r.out.close()
		}
	}
	h.serving.Wait()
}

// outbox sends messages in order, in the background.
type outbox struct {
	c       net.Conn
	mu      sync.Mutex
	changed sync.Cond
	queue   [][]byte
	closed  bool
	writing bool
	sending sync.WaitGroup
}

func newOutbox(c net.Conn) *outbox {
	o := &outbox{c: c}
	o.changed.L = &o.mu
	o.sending.Go(o.send)
	return o
}

func (o *outbox) put(m message) { o.bytes(m.encode()) }

func (o *outbox) bytes(b []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.queue = append(o.queue, b)
	o.changed.Broadcast()
}

func (o *outbox) send() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for {
		for len(o.queue) == 0 && !o.closed {
			o.changed.Wait()
		}
		if o.closed {
			return
		}
		buffers := net.Buffers(o.queue)
		o.queue, o.writing = nil, true
		o.mu.Unlock()
		_, err := buffers.WriteTo(o.c)
		o.mu.Lock()
		o.writing = false
		o.changed.Broadcast()
		if err != nil {
			o.closed = true // reading from the connection fails as well
		}
	}
}

// flush waits until all is sent or the outbox is closed, or until ctx has
// ended.
func (o *outbox) flush(ctx context.Context) {
	defer wake(ctx, &o.changed)()
	o.mu.Lock()
	defer o.mu.Unlock()
	for (len(o.queue) > 0 || o.writing) && !o.closed && ctx.Err() == nil {
		o.changed.Wait()
	}
}

// close ends the connection. What isn't sent is lost.
func (o *outbox) close() {
	o.mu.Lock()
	o.closed = true
	o.changed.Broadcast()
	o.mu.Unlock()
	o.c.Close()
	o.sending.Wait()
}
