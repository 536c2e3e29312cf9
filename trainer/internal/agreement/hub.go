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

// Hub is the coordinator that runs on rank 0 and checks that all ranks make the same collective calls.
type Hub struct {
	name string // name of the calling package, used as an error prefix

	mu      sync.Mutex
	changed sync.Cond
	ranks   []member
	calls   map[uint64]*pendingCall // calls that not all ranks have posted yet, by sequence number
	lastOp  collective.Op           // the last operation that all ranks agreed on
	failure string                  // why the group failed, or "" if it has not
	serving sync.WaitGroup
}

// member holds the connection state of one rank.
type member struct {
	out        *outbox // nil until the rank connects
	hasLeft    bool
	isInactive bool // whether the rank has either left the group or lost its connection
}

// pendingCall collects the messages in which the ranks announce one collective call.
type pendingCall struct {
	posts     []*message // indexed by rank; nil until the rank has announced the call
	numPosted int        // number of non-nil entries in posts
}

// NewHub returns a Hub for worldSize ranks. name is used as a prefix in error messages.
func NewHub(name string, worldSize int) *Hub {
	h := &Hub{name: name, ranks: make([]member, worldSize), calls: map[uint64]*pendingCall{}}
	h.changed.L = &h.mu
	return h
}

// Serve serves a rank's connection in the background.
func (h *Hub) Serve(rank int, c net.Conn) {
	h.serving.Go(func() {
		out := newOutbox(c)
		defer out.close()
		if !h.register(rank, out) {
			return
		}
		for err := error(nil); err == nil; {
			var m message
			if m, err = readMessage(c, maxPayloadSize); err == nil {
				err = h.handle(rank, m)
			}
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		h.ranks[rank].isInactive = true
		h.changed.Broadcast()
	})
}

// register stores the outgoing message queue for rank. It returns false if the rank is already registered.
func (h *Hub) register(rank int, out *outbox) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ranks[rank].out != nil {
		return false
	}
	h.ranks[rank].out = out
	if h.failure != "" {
		out.put(message{kind: msgBroken, payload: []byte(h.failure)})
	}
	return true
}

var errProtocol = errors.New("agreement: internal error: received an unexpected message from another rank")

func (h *Hub) handle(rank int, m message) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch m.kind {
	case msgPost:
		return h.handlePost(rank, m)
	case msgQueryMissing:
		var list []byte
		for r := range h.ranks {
			if !h.hasPosted(r, m.seq) {
				list = binary.BigEndian.AppendUint32(list, uint32(r))
			}
		}
		h.ranks[rank].out.put(message{kind: msgMissing, seq: m.seq, payload: list})
	case msgLeave:
		h.ranks[rank].hasLeft, h.ranks[rank].isInactive = true, true
		h.changed.Broadcast()
		for n := range h.calls {
			h.failIfRankLeft(n)
		}
	default:
		return errProtocol
	}
	return nil
}

// hasPosted reports whether rank has announced call number seq. It also returns true if that call is not pending.
func (h *Hub) hasPosted(rank int, seq uint64) bool {
	c := h.calls[seq]
	return c == nil || c.posts[rank] != nil
}

func (h *Hub) handlePost(rank int, m message) error {
	c := h.calls[m.seq]
	if c == nil {
		c = &pendingCall{posts: make([]*message, len(h.ranks))}
		h.calls[m.seq] = c
	}
	if c.posts[rank] != nil {
		return errProtocol
	}
	c.posts[rank] = &m
	c.numPosted++
	if c.numPosted < len(h.ranks) {
		h.failIfRankLeft(m.seq)
		return nil
	}
	delete(h.calls, m.seq)
	if mismatch := collective.Mismatch(len(h.ranks), func(r int) collective.Op { return c.posts[r].op }); mismatch != "" {
		if m.seq > 1 {
			mismatch += fmt.Sprintf("; call %d was %v on all ranks", m.seq-1, h.lastOp)
		}
		advice := "all ranks must make the same calls in the same order, including calls to Alloc"
		if m.op.Kind == collective.Step {
			advice += ", and must agree on which steps make an update, and on which BatchNorms are synchronized or frozen"
		}
		h.fail(fmt.Sprintf("%s: collective mismatch at call %d: %s; %s", h.name, m.seq, mismatch, advice))
		return nil
	}
	h.lastOp = m.op
	reply := message{kind: msgAgreed, seq: m.seq}
	if m.op.Kind.Gathers() {
		reply.kind, reply.payload = c.allGatherReply()
	}
	h.broadcast(reply)
	return nil
}

// allGatherReply builds the reply to an all-gather that every rank has announced. The payload is nil if all inputs
// have the same length and no rank included its data. The reply is msgUnequal if the ranks must announce the call
// again with their data.
func (c *pendingCall) allGatherReply() (reply messageKind, payload []byte) {
	needsHub := func(m *message) bool { return len(m.payload) > 0 || m.op != c.posts[0].op }
	if !slices.ContainsFunc(c.posts, needsHub) {
		return msgAgreed, nil
	}
	all := make([][]byte, len(c.posts))
	for rank, m := range c.posts {
		if len(m.payload) == 0 && m.op.Length > 0 {
			return msgUnequal, nil
		}
		all[rank] = m.payload
	}
	return msgAgreed, joinPayloads(all)
}

// failIfRankLeft marks the group as failed if the pending call number seq can never complete, because a rank left
// without making it.
func (h *Hub) failIfRankLeft(seq uint64) {
	var left []int
	for r, m := range h.ranks {
		if m.hasLeft && !h.hasPosted(r, seq) {
			left = append(left, r)
		}
	}
	if left == nil {
		return
	}
	for _, p := range h.calls[seq].posts {
		if p != nil {
			h.fail(fmt.Sprintf("%s: %v (call %d): %s left the group", h.name, p.op, seq, collective.FormatRanksWithVerb(left)))
			return
		}
	}
}

func (h *Hub) fail(reason string) {
	if h.failure == "" {
		h.failure = reason
		h.broadcast(message{kind: msgBroken, payload: []byte(reason)})
	}
}

// broadcast sends m to all connected ranks.
func (h *Hub) broadcast(m message) {
	b := m.encode()
	for _, r := range h.ranks {
		if r.out != nil {
			r.out.putEncoded(b)
		}
	}
}

// WaitForDepartures waits until every rank has left or disconnected, or until ctx is done. It returns the ranks that
// are still connected.
func (h *Hub) WaitForDepartures(ctx context.Context) (remaining []int) {
	defer broadcastOnDone(ctx, &h.changed)()
	h.mu.Lock()
	defer h.mu.Unlock()
	for {
		remaining = nil
		for r, m := range h.ranks {
			if !m.isInactive {
				remaining = append(remaining, r)
			}
		}
		if remaining == nil || ctx.Err() != nil {
			return remaining
		}
		h.changed.Wait()
	}
}

// broadcastOnDone arranges for c.Broadcast to be called when ctx is done. Calling stop cancels this.
func broadcastOnDone(ctx context.Context, c *sync.Cond) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		c.L.Lock()
		defer c.L.Unlock()
		c.Broadcast()
	})
}

// Close waits until the queued messages have been sent or ctx is done, and then closes all connections.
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

// outbox queues outgoing messages for a connection, and writes them in order from a background goroutine.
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
	o.sending.Go(o.writeLoop)
	return o
}

func (o *outbox) put(m message) { o.putEncoded(m.encode()) }

func (o *outbox) putEncoded(b []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.queue = append(o.queue, b)
	o.changed.Broadcast()
}

func (o *outbox) writeLoop() {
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
			o.closed = true // the reader will notice the failure too
		}
	}
}

// flush waits until all queued messages have been written, the outbox is closed, or ctx is done.
func (o *outbox) flush(ctx context.Context) {
	defer broadcastOnDone(ctx, &o.changed)()
	o.mu.Lock()
	defer o.mu.Unlock()
	for (len(o.queue) > 0 || o.writing) && !o.closed && ctx.Err() == nil {
		o.changed.Wait()
	}
}

// close closes the connection and discards any unsent messages.
func (o *outbox) close() {
	o.mu.Lock()
	o.closed = true
	o.changed.Broadcast()
	o.mu.Unlock()
	o.c.Close()
	o.sending.Wait()
}
