package rendezvous

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/server"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// Store connects the ranks of a run. They share values by key, and learn if one
// of them fails. Several goroutines may use a Store.
type Store struct {
	world      World
	secrets    wire.Secrets
	link       *wire.Link     // to rank 0
	server     *server.Server // on rank 0
	removeFile func()         // on rank 0, if World.File is set

	started chan struct{} // closed once all have joined
	failed  chan struct{} // closed with failure
	ended   chan struct{} // closed once receive has returned

	mu      sync.Mutex
	zero    RankError // identifies rank 0
	failure *RankError
	closing bool
	pass    string // proves to rank 0 that a further connection is of this rank
	gets    uint64
	waiting map[uint64]*get // by number

	replyTime atomic.Int64 // how long to wait for rank 0, a time.Duration
	closeOnce sync.Once
	closeErr  error
}

func newStore(w World) *Store {
	s := &Store{world: w, started: make(chan struct{}), failed: make(chan struct{}), ended: make(chan struct{}), waiting: map[uint64]*get{}}
	s.replyTime.Store(int64(replyTime))
	return s
}

// get is a running call of Get.
type get struct {
	key   string
	done  chan struct{}
	value []byte
}

// RankError describes the first rank that failed. All ranks receive it.
type RankError struct {
	Rank int
	Host string // the machine of the rank
	PID  int
	// Words is the text of the error that the rank passed to Fail. It is "" if
	// the rank died.
	Words string
}

// Error returns a text such as "rank 1 (node7, pid 4711) failed: disk full".
func (e *RankError) Error() string {
	if e.Words == "" {
		return fmt.Sprintf("rank %d (%s, pid %d) died or exited without calling Close: connection lost", e.Rank, e.Host, e.PID)
	}
	return fmt.Sprintf("rank %d (%s, pid %d) failed: %s", e.Rank, e.Host, e.PID, e.Words)
}

// rankError returns the rank that a message describes.
func rankError(m wire.Message) RankError {
	return RankError{Rank: m.Rank, Host: m.Host, PID: m.PID, Words: m.Words}
}

// receive handles messages from rank 0 until the connection ends.
func (s *Store) receive(m wire.Message) {
	defer close(s.ended)
	for err := error(nil); err == nil; m, err = wire.Read(s.link, wire.MaxMessage) {
		s.handle(m)
	}
	s.link.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closing {
		s.fail(s.zero, 0)
	}
}

func (s *Store) handle(m wire.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch m.Kind {
	case "accepted":
		s.zero = rankError(m)
		s.pass = m.Pass
	case "start":
		s.zero = rankError(m)
		close(s.started)
	case "failed":
		s.fail(rankError(m), m.Late)
	case "value":
		// The value answers get m.ID and all gets of the key before it.
		for id, a := range s.waiting {
			if a.key == m.Key && id <= m.ID {
				a.value = slices.Clone(m.Value)
				close(a.done)
				delete(s.waiting, id)
			}
		}
	}
}

// fail records the first failure and reports the rank at fault to the launcher:
// late-1, or the rank of failure if late is 0. The caller holds mu.
func (s *Store) fail(failure RankError, late int) {
	if s.failure == nil {
		s.failure = &failure
		close(s.failed)
		if late == 0 {
			late = failure.Rank + 1
		}
		s.world.report("failed", late-1)
	}
}

// report writes a line to ReportFD.
func (w World) report(what string, rank int) { wire.Report(w.ReportFD, fmt.Sprintln(what, rank)) }

// World returns the World that was passed to Join, with the Addr that Join
// found.
func (s *Store) World() World { return s.world }

// Handover returns a World that makes Join return s instead of connecting again.
// This lets ranks exchange values before they choose a kind of group. Only one group
// may join with that World, and it closes s.
func (s *Store) Handover() World {
	w := s.world
	w.joined = s
	return w
}

// Failed returns a channel that is closed when a rank has died, called Fail, or
// ended without Close. A machine counts as dead if it doesn't answer for 8 s.
func (s *Store) Failed() <-chan struct{} { return s.failed }

// Err returns the *[RankError] of the first rank that has failed, or nil.
func (s *Store) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure == nil {
		return nil
	}
	return s.failure
}

// Set sets the value of a key for all ranks. The key is UTF-8 of at most 1 KiB,
// the value at most 1 MiB. Set returns once the value is sent.
func (s *Store) Set(ctx context.Context, key string, value []byte) error {
	if len(value) > wire.MaxValue {
		return fmt.Errorf("rendezvous: the value for key %q is too large (%d bytes, limit %d); "+
			"the store is meant for small values such as addresses", key, len(value), wire.MaxValue)
	}
	if err := s.usable(ctx, key); err != nil {
		return err
	}
	if err := s.link.Send(wire.Message{Kind: "set", Key: key, Value: value}); err != nil {
		<-s.ended // then usable knows the reason
		return s.usable(ctx, key)
	}
	return nil
}

// Get returns the value of a key, which the caller owns. If there is none yet,
// Get waits for it. Get fails when ctx ends, or with a *[RankError] when a rank
// fails.
func (s *Store) Get(ctx context.Context, key string) ([]byte, error) {
	if err := s.usable(ctx, key); err != nil {
		return nil, err
	}
	a := &get{key: key, done: make(chan struct{})}
	s.mu.Lock()
	s.gets++
	id := s.gets
	s.waiting[id] = a
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.waiting, id)
	}()
	s.link.Send(wire.Message{Kind: "get", ID: id, Key: key}) // if it fails, ended is closed
	select {
	case <-a.done:
		return a.value, nil
	case <-s.failed:
		return nil, s.Err()
	case <-s.ended:
	case <-ctx.Done():
	}
	return nil, s.usable(ctx, key)
}

// Connect opens an additional connection to rank 0, where [Store.Accept] returns
// the other end. It is encrypted and authenticated like the store's own. The
// caller closes it; the store ends it when rank 0 calls Close.
func (s *Store) Connect(ctx context.Context) (net.Conn, error) {
	hello := s.world.hello()
	s.mu.Lock()
	hello.Kind, hello.Pass = "connect", s.pass
	s.mu.Unlock()
	var l *wire.Link
	var answer wire.Message
	var err error
	if s.server != nil {
		l = s.server.Pipe()
		answer, err = l.Handshake(hello, s.secrets)
	} else {
		l, answer, err = wire.Dial(ctx, s.world.Addr, hello, s.secrets)
	}
	if err == nil && answer.Kind == "accepted" {
		return l.Conn, nil
	}
	if err == nil {
		l.Close()
		err = errors.New(answer.Words)
	}
	select {
	case <-s.failed: // which may be why rank 0 has hung up
		return nil, s.Err()
	case <-time.After(replyTime):
	}
	return nil, fmt.Errorf("rendezvous: failed to open an additional connection to rank 0 at %s: %w", s.world.Addr, err)
}

// Accept returns, on rank 0, the next connection that a rank, including rank 0,
// has opened with [Store.Connect]. The caller closes it.
func (s *Store) Accept(ctx context.Context) (rank int, c net.Conn, err error) {
	if s.server == nil {
		return 0, nil, fmt.Errorf("rendezvous: Accept was called on rank %d, but can only be called on rank 0", s.world.Rank)
	}
	l, err := s.server.NextConn(ctx)
	return l.Rank, l.Conn, err
}

// usable returns an error if the store or the key cannot be used.
func (s *Store) usable(ctx context.Context, key string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.failure != nil:
		return s.failure
	case s.closing:
		return errors.New("rendezvous: the store is closed")
	case len(key) > wire.MaxKey || !utf8.ValidString(key):
		return fmt.Errorf("rendezvous: invalid %d-byte key %.40q: must be valid UTF-8 and at most %d bytes long",
			len(key), key, wire.MaxKey)
	case ctx.Err() != nil:
		return fmt.Errorf("rendezvous: key %q: %w", key, context.Cause(ctx))
	}
	return nil
}

// Fail ends the run because of err: all ranks get a *[RankError] with this rank
// and the text of err. It returns once rank 0 has answered, or after a second.
// It does nothing if err is nil or a rank has failed before. The caller must
// still call Close.
func (s *Store) Fail(err error) { s.tell(err, 0) }

// FailRank is like Fail, but blames a different rank, for example one that
// doesn't answer. The launcher then reports that rank as the one that failed.
func (s *Store) FailRank(rank int, err error) { s.tell(err, rank+1) }

// tell implements Fail, with late = 0, and FailRank, with late = rank+1.
func (s *Store) tell(err error, late int) {
	if err == nil || s.usable(context.Background(), "") != nil {
		return
	}
	if late > 0 { // now, since rank 0 may be stuck and not pass it on
		s.world.report("failed", late-1)
	}
	s.link.Send(wire.Message{Kind: "fail", Words: wire.ErrorText(err.Error()), Late: late})
	if late == 1 { // rank 0 is stuck
		s.replyTime.Store(int64(time.Millisecond))
	}
	select {
	case <-s.failed:
	case <-s.ended:
	case <-time.After(time.Duration(s.replyTime.Load())):
	}
}

// Close leaves the run. On rank 0 it waits up to 5 s until the others have
// left, and returns an error with the ranks that have not. If a rank has
// failed, Close returns the *[RankError]. It may be called more than once.
func (s *Store) Close() error {
	s.closeOnce.Do(func() {
		s.mu.Lock()
		s.closing = true
		s.mu.Unlock()
		s.link.Send(wire.Message{Kind: "leave"})
		s.link.SetReadDeadline(time.Now().Add(time.Duration(s.replyTime.Load()))) // rank 0 closes the connection
		<-s.ended
		if s.server != nil {
			s.closeErr = s.shut()
		}
		if err := s.Err(); err != nil {
			s.closeErr = err
		}
	})
	return s.closeErr
}

// shut stops the server on rank 0. It removes the file first: while the file
// exists, the server must answer, or another run would think the file is stale.
func (s *Store) shut() error {
	err := s.server.Wait()
	if s.removeFile != nil {
		s.removeFile()
	}
	if failure := s.server.Stop(); err == nil && failure != nil {
		first := rankError(*failure)
		err = &first
	}
	return err
}
