package server

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// rank0Hello is rank 0's handshake message for a world size of 3.
var rank0Hello = wire.Message{Kind: "hello", Version: wire.Version, Size: 3, Host: "host", PID: 1}

// connectRank connects to s through an in-memory pipe and sends the handshake message hello. It returns the
// connection and the server's reply.
func connectRank(t *testing.T, s *Server, hello wire.Message, secrets wire.Secrets) (*wire.Link, wire.Message) {
	t.Helper()
	l := s.Pipe()
	t.Cleanup(func() { l.Close() })
	m, err := l.Handshake(hello, secrets)
	if err != nil {
		t.Fatal(err)
	}
	return l, m
}

// helloForRank returns the handshake message for the given rank.
func helloForRank(rank int) wire.Message {
	m := rank0Hello
	m.Rank, m.PID = rank, rank+1
	return m
}

// The server closes a connection that sends no handshake message within MessageTimeout.
func TestIdleConnectionIsClosedAfterTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(rank0Hello, wire.Secrets{})
		defer s.Abort()
		ours := s.Pipe()
		began := time.Now()
		if _, err := ours.Read(make([]byte, 1)); err != io.EOF || time.Since(began) != wire.MessageTimeout {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

// A rank that connects after another rank has failed receives that failure as the reply to its handshake.
func TestJoinAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(rank0Hello, wire.Secrets{})
		defer s.Abort()
		first, _ := connectRank(t, s, rank0Hello, wire.Secrets{})
		go first.Send(wire.Message{Kind: "fail", Words: "disk full"})
		if m, err := wire.Read(first, wire.MaxMessage); err != nil || m.Kind != "failed" {
			t.Fatalf(`Read = %+v, %v, want kind "failed"`, m, err)
		}
		_, m := connectRank(t, s, helloForRank(1), wire.Secrets{})
		if m.Kind != "failed" || m.Rank != 0 || m.Host != "host" || m.PID != 1 || m.Words != "disk full" {
			t.Errorf("reply = %+v, want the failure of rank 0", m)
		}
	})
}

// If a rank requests the same missing key repeatedly, the server stores only one pending request.
func TestPendingGetsAreDeduplicated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(rank0Hello, wire.Secrets{})
		defer s.Abort()
		l, _ := connectRank(t, s, rank0Hello, wire.Secrets{})
		for range 3 {
			l.Send(wire.Message{Kind: "get", Key: "key"})
		}
		synctest.Wait()
		if n := len(s.pendingGets["key"]); n != 1 {
			t.Errorf("got %d pending requests, want 1", n)
		}
	})
}

// The server checks the run's secret before the token, so a client with neither is rejected as belonging to a
// different run.
func TestRankFromDifferentRunIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(rank0Hello, wire.Secrets{Run: "one", Token: "token"})
		defer s.Abort()
		connectRank(t, s, rank0Hello, s.secrets)
		for _, run := range []string{"", "other"} {
			if _, m := connectRank(t, s, helloForRank(1), wire.Secrets{Run: run}); m.Kind != "stranger" {
				t.Errorf("run %q: %+v", run, m)
			}
		}
	})
}

// If joining times out because a rank was rejected, the timeout error includes the reason for the rejection.
func TestTimeoutErrorIncludesRejectionReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(rank0Hello, wire.Secrets{})
		defer s.Abort()
		first, _ := connectRank(t, s, rank0Hello, wire.Secrets{})
		if _, m := connectRank(t, s, helloForRank(1), wire.Secrets{Token: "other"}); m.Kind != "refused" {
			t.Fatalf(`reply to a wrong token = %+v, want kind "refused"`, m)
		}
		go first.Send(wire.Message{Kind: "expired", Words: "within 30s"})
		m, err := wire.Read(first, wire.MaxMessage)
		if err != nil || !strings.HasPrefix(m.Words, "ranks 1, 2 (world size 3) did not join within 30s; a process on host (pid 2) tried to join as rank 1 and was rejected: the shared secret does not match") {
			t.Errorf("Read = %+v, %v, want the missing ranks and the reason for rejecting rank 1", m, err)
		}
	})
}

// The server limits the number of idle, unauthenticated connections, and still answers new handshakes when it has
// reached the limit.
func TestUnauthenticatedConnectionsAreLimited(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := New(rank0Hello, wire.Secrets{})
	defer s.Abort()
	if err := s.Listen(l); err != nil {
		t.Fatal(err)
	}
	connectRank(t, s, rank0Hello, wire.Secrets{})
	const most = maxUnauthenticated + 3
	for n := range 3 * most {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if n%most == 0 {
			l, m, err := wire.Dial(t.Context(), l.Addr().String(), helloForRank(1), wire.Secrets{Token: "guessed"})
			if err != nil || m.Kind != "refused" {
				t.Errorf("after %d silent connections: %+v, %v", n, m, err)
			} else {
				l.Close()
			}
		}
		s.mu.Lock()
		if len(s.unauthenticated) > most {
			t.Fatalf("%d unauthenticated connections exceed the limit", len(s.unauthenticated))
		}
		s.mu.Unlock()
	}
}

// slowListener is a net.Listener whose Accept is unblocked before Close has finished, as can happen with a real
// listener.
type slowListener struct {
	net.Listener
	closing chan struct{}
	closed  atomic.Bool
}

func (l *slowListener) Accept() (net.Conn, error) {
	<-l.closing
	return nil, net.ErrClosed
}

func (l *slowListener) Close() error {
	close(l.closing)
	synctest.Wait() // wait until the server's goroutines are blocked
	l.closed.Store(true)
	return nil
}

// Stop and Abort return only after the listener is closed, so that the port can be reused immediately.
func TestShutdownWaitsForListenerToClose(t *testing.T) {
	for name, end := range map[string]func(*Server){"Stop": func(s *Server) { s.Stop() }, "Abort": (*Server).Abort} {
		synctest.Test(t, func(t *testing.T) {
			s := New(rank0Hello, wire.Secrets{})
			l := &slowListener{closing: make(chan struct{})}
			if err := s.Listen(l); err != nil {
				t.Fatal(err)
			}
			end(s)
			if !l.closed.Load() {
				t.Errorf("%s has returned while the listener is open", name)
			}
		})
	}
}
