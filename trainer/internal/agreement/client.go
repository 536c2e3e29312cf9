package agreement

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync"

	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

// Client posts the calls of one rank to the hub. Its methods may be called from
// several goroutines.
type Client struct {
	ranks int
	out   *outbox
	ended chan struct{} // closed when the connection has ended

	mu      sync.Mutex
	changed chan struct{} // closed and replaced when a field below changes
	agreed  map[uint64]message
	late    map[uint64][]int
	broken  error
}

// BrokenError says why a group is broken. It is the same on all ranks.
type BrokenError struct{ Reason string }

// Error returns the reason.
func (e *BrokenError) Error() string { return e.Reason }

// ErrLost means that the connection to the hub has ended: rank 0 has died, or
// has closed before the others had left.
var ErrLost = errors.New("agreement: lost the connection to rank 0, which coordinates collective operations")

// errUnequal means that an all-gather was posted without its data, and that the hub needs it.
var errUnequal = errors.New("agreement: the ranks called all-gather with inputs of different lengths")

// NewClient returns a client of the hub that serves the other end of c. The
// client owns c.
func NewClient(c net.Conn, ranks int) *Client {
	k := &Client{ranks: ranks, out: newOutbox(c), ended: make(chan struct{}), changed: make(chan struct{}), agreed: map[uint64]message{}, late: map[uint64][]int{}}
	go func() {
		defer close(k.ended)
		for {
			m, err := read(c, maxSize)
			if err != nil {
				return
			}
			k.handle(m)
		}
	}()
	return k
}

func (k *Client) handle(m message) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch m.kind {
	case agreed, unequal:
		k.agreed[m.number] = m
	case broken:
		k.broken = &BrokenError{string(m.payload)}
	case late:
		list := []int{}
		for b := m.payload; len(b) >= 4; b = b[4:] {
			list = append(list, int(binary.BigEndian.Uint32(b)))
		}
		k.late[m.number] = list
	}
	close(k.changed)
	k.changed = make(chan struct{})
}

// Post tells the hub of a call, with this rank's data for an exchange. It doesn't
// wait.
func (k *Client) Post(number uint64, p collective.Op, data []byte) {
	k.out.put(message{kind: posted, number: number, post: p, payload: data})
}

// Await waits until all ranks have made the call, and returns the data of each
// for an exchange, or nil if none has posted any. Call it once for each Post. It fails
// with a *[BrokenError], with [ErrLost] or errUnequal, or when ctx has ended.
func (k *Client) Await(ctx context.Context, number uint64) (all [][]byte, err error) {
	answer, err := take(ctx, k, k.agreed, number)
	if answer.kind == unequal {
		return nil, errUnequal
	}
	if err != nil || len(answer.payload) == 0 {
		return nil, err
	}
	return split(answer.payload, k.ranks)
}

// Late returns the ranks that haven't made the call.
func (k *Client) Late(ctx context.Context, number uint64) (ranks []int, err error) {
	k.out.put(message{kind: asked, number: number})
	return take(ctx, k, k.late, number)
}

// take waits for the answer with this number and removes it from answers.
func take[T any](ctx context.Context, k *Client, answers map[uint64]T, number uint64) (answer T, err error) {
	for {
		ended := false
		select {
		case <-k.ended: // looked at first, so that no answer comes after it
			ended = true
		default:
		}
		k.mu.Lock()
		answer, ok := answers[number]
		delete(answers, number)
		broken, changed := k.broken, k.changed
		k.mu.Unlock()
		switch {
		case ok:
			return answer, nil
		case broken != nil:
			return answer, broken
		case ended:
			return answer, ErrLost
		}
		select {
		case <-changed:
		case <-k.ended:
		case <-ctx.Done():
			return answer, context.Cause(ctx)
		}
	}
}

// Leave tells the hub that this rank makes no further calls. It returns when
// that is sent, or when ctx has ended.
func (k *Client) Leave(ctx context.Context) {
	k.out.put(message{kind: leave})
	k.out.flush(ctx)
}

// Close ends the connection.
func (k *Client) Close() {
	k.out.close()
	<-k.ended
}
