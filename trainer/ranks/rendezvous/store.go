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

// Store is a key-value store shared by the ranks of a run. It also notifies them if a rank fails. It is safe for
// concurrent use.
type Store struct {
	world      World
	token      token
	secrets    wire.Secrets
	link       *wire.Link     // connection to rank 0
	server     *server.Server // nil except on rank 0
	removeFile func()         // removes the rendezvous file; nil unless this rank wrote one

	started      chan struct{} // closed once all ranks have joined
	failed       chan struct{} // closed once failure is set
	disconnected chan struct{} // closed once receive has returned

	mu          sync.Mutex
	rank0Err    RankError // error to report if the connection to rank 0 is lost
	failure     *RankError
	closing     bool
	password    string // authenticates this rank's additional connections to rank 0
	lastGetID   uint64
	pendingGets map[uint64]*pendingGet // unanswered Get calls, by request ID

	replyTimeout atomic.Int64 // how long to wait for a reply from rank 0, as a time.Duration
	closeOnce    sync.Once
	closeErr     error
}

func newStore(w World) *Store {
	s := &Store{
		world: w, token: token{value: w.Token}, pendingGets: map[uint64]*pendingGet{},
		started: make(chan struct{}), failed: make(chan struct{}), disconnected: make(chan struct{}),
	}
	s.replyTimeout.Store(int64(replyTimeout))
	return s
}

// pendingGet is a Get call that is waiting for its value.
type pendingGet struct {
	key   string
	done  chan struct{}
	value []byte
}

// RankError describes the first rank that failed. All ranks receive it.
type RankError struct {
	Rank int
	Host string // host name of the rank's machine
	PID  int
	// Words is the text of the error that the rank passed to Fail. It is "" if
	// the rank died.
	Words string
}

// Error returns a message such as "rank 1 (node7, pid 4711) failed: disk full".
func (e *RankError) Error() string {
	if e.Words == "" {
		return fmt.Sprintf("rank %d (%s, pid %d) died or exited without calling Close: connection lost", e.Rank, e.Host, e.PID)
	}
	return fmt.Sprintf("rank %d (%s, pid %d) failed: %s", e.Rank, e.Host, e.PID, e.Words)
}

// newRankError builds a RankError from the rank, host, PID and error text in m.
func newRankError(m wire.Message) RankError {
	return RankError{Rank: m.Rank, Host: m.Host, PID: m.PID, Words: m.Words}
}

// receive handles m, and then all further messages from rank 0 until the connection is closed.
func (s *Store) receive(m wire.Message) {
	defer close(s.disconnected)
	for err := error(nil); err == nil; m, err = wire.Read(s.link, wire.MaxMessage) {
		s.handle(m)
	}
	s.link.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closing {
		s.fail(s.rank0Err, 0)
	}
}

func (s *Store) handle(m wire.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch m.Kind {
	case "accepted":
		s.rank0Err = newRankError(m)
		s.password = m.Pass
	case "start":
		s.rank0Err = newRankError(m)
		close(s.started)
	case "failed":
		s.fail(newRankError(m), m.Late)
	case "value":
		// The value satisfies request m.ID and all earlier requests for the same key.
		for id, a := range s.pendingGets {
			if a.key == m.Key && id <= m.ID {
				a.value = slices.Clone(m.Value)
				close(a.done)
				delete(s.pendingGets, id)
			}
		}
	}
}

// fail records failure if it is the first one, and reports the rank at fault to the launcher. culprit is that rank
// plus one, or 0 to blame failure.Rank. The caller must hold s.mu.
func (s *Store) fail(failure RankError, culprit int) {
	if s.failure == nil {
		s.failure = &failure
		close(s.failed)
		if culprit == 0 {
			culprit = failure.Rank + 1
		}
		s.world.report("failed", culprit-1)
	}
}

// report sends the launcher a status line, such as "joined 2", through w.ReportFD.
func (w World) report(event string, rank int) { wire.Report(w.ReportFD, fmt.Sprintln(event, rank)) }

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

// Set sets the value of a key for all ranks. The key must be valid UTF-8 and at most 1 KiB long, and the value at
// most 1 MiB. Set returns once the value has been sent.
func (s *Store) Set(ctx context.Context, key string, value []byte) error {
	if len(value) > wire.MaxValue {
		return fmt.Errorf("rendezvous: the value for key %q is too large (%d bytes, limit %d); "+
			"the store is meant for small values such as addresses", key, len(value), wire.MaxValue)
	}
	if err := s.checkRequest(ctx, key); err != nil {
		return err
	}
	if err := s.link.Send(wire.Message{Kind: "set", Key: key, Value: value}); err != nil {
		<-s.disconnected // wait until the cause has been recorded
		return s.checkRequest(ctx, key)
	}
	return nil
}

// Get returns the value of a key, which the caller owns. If there is none yet,
// Get waits for it. Get fails when ctx ends, or with a *[RankError] when a rank
// fails.
func (s *Store) Get(ctx context.Context, key string) ([]byte, error) {
	if err := s.checkRequest(ctx, key); err != nil {
		return nil, err
	}
	a := &pendingGet{key: key, done: make(chan struct{})}
	s.mu.Lock()
	s.lastGetID++
	id := s.lastGetID
	s.pendingGets[id] = a
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.pendingGets, id)
	}()
	s.link.Send(wire.Message{Kind: "get", ID: id, Key: key}) // a failed send closes s.disconnected
	select {
	case <-a.done:
		return a.value, nil
	case <-s.failed:
		return nil, s.Err()
	case <-s.disconnected:
	case <-ctx.Done():
	}
	return nil, s.checkRequest(ctx, key)
}

// Connect opens an additional connection to rank 0, where [Store.Accept] returns
// the other end. It is encrypted and authenticated like the store's own. The
// caller closes it; the store ends it when rank 0 calls Close.
func (s *Store) Connect(ctx context.Context) (net.Conn, error) {
	hello := s.world.helloMessage()
	s.mu.Lock()
	hello.Kind, hello.Pass = "connect", s.password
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
	case <-s.failed: // a rank's failure may be why rank 0 closed the connection
		return nil, s.Err()
	case <-time.After(replyTimeout):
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

// checkRequest returns an error if a rank has failed, the store is closed, key is invalid or ctx is done.
func (s *Store) checkRequest(ctx context.Context, key string) error {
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

// Fail aborts the run: all ranks receive a *[RankError] that contains this rank and err's message. It returns once
// rank 0 has replied, or after one second. It does nothing if err is nil or a rank has already failed. The caller
// must still call Close.
func (s *Store) Fail(err error) { s.sendFailure(err, 0) }

// FailRank is like Fail, but blames a different rank, for example one that
// doesn't answer. The launcher then reports that rank as the one that failed.
func (s *Store) FailRank(rank int, err error) { s.sendFailure(err, rank+1) }

// sendFailure reports err to rank 0 and waits briefly for confirmation. culprit is the rank at fault plus one, or 0
// to blame the calling rank.
func (s *Store) sendFailure(err error, culprit int) {
	if err == nil || s.checkRequest(context.Background(), "") != nil {
		return
	}
	if culprit > 0 { // notify the launcher directly, because rank 0 may be stuck and never relay the failure
		s.world.report("failed", culprit-1)
	}
	s.link.Send(wire.Message{Kind: "fail", Words: wire.SanitizeErrorText(err.Error()), Late: culprit})
	if culprit == 1 { // rank 0 is stuck
		s.replyTimeout.Store(int64(time.Millisecond))
	}
	select {
	case <-s.failed:
	case <-s.disconnected:
	case <-time.After(time.Duration(s.replyTimeout.Load())):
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
		s.link.SetReadDeadline(time.Now().Add(time.Duration(s.replyTimeout.Load()))) // rank 0 closes the connection
		<-s.disconnected
		if s.server != nil {
			s.closeErr = s.shutDownServer()
		}
		if err := s.Err(); err != nil {
			s.closeErr = err
		}
	})
	return s.closeErr
}

// shutDownServer waits for the ranks to leave and stops rank 0's server. It removes the rendezvous file first,
// because another run would consider the file stale if the server no longer responded.
func (s *Store) shutDownServer() error {
	err := s.server.Wait()
	if s.removeFile != nil {
		s.removeFile()
	}
	failure := s.server.Stop()
	if err == nil && failure != nil {
		first := newRankError(*failure)
		err = &first
	}
	return err
}
