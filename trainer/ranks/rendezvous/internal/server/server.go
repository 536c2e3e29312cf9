// Package server implements the server that runs on rank 0. It accepts the
// ranks, stores the values, and tells all ranks if one fails. Rank 0 is also a
// client.
package server

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/trainer/internal/collective"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

const (
	retryPause = 20 * time.Millisecond // between attempts to accept a connection
	// maxUnknown, plus one for each rank, limits the connections that have not
	// been authenticated.
	maxUnknown = 64
)

// Server serves the ranks of one run.
type Server struct {
	hello   wire.Message // of rank 0, which the others must match
	secrets wire.Secrets
	conns   chan Conn

	mu       sync.Mutex
	unknown  []net.Conn // not authenticated yet, the oldest first
	members  []*member  // by rank; nil if it has not joined
	gone     int        // number of members that have left or died
	rejected string     // the last rank that was rejected, and why
	values   map[string][]byte
	waiting  map[string]map[*member]uint64 // by key, the last unanswered get of each member
	failure  *wire.Message                 // the first one, of the kind failed

	ended   context.Context // done after a failure, or when all members are gone
	end     func()
	ctx     context.Context // of the listener and all connections
	cancel  func()
	telling sync.WaitGroup // calls of fail
	running sync.WaitGroup // goroutines
}

// member is a rank that has joined.
type member struct {
	*wire.Link
	hello wire.Message
	pass  string
	left  atomic.Bool
}

// Conn is a further connection of a rank. It ends with the server at the
// latest.
type Conn struct {
	net.Conn
	Rank int
}

// New returns the server of a run. hello is the first message of rank 0, which
// must join first. The caller must call Wait and Stop, or Abort.
func New(hello wire.Message, secrets wire.Secrets) *Server {
	s := &Server{hello: hello, secrets: secrets, conns: make(chan Conn), members: make([]*member, hello.Size), values: map[string][]byte{}, waiting: map[string]map[*member]uint64{}}
	s.ended, s.end = context.WithCancel(context.Background())
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Listen accepts ranks until Stop, which closes the listener.
func (s *Server) Listen(l net.Listener) error {
	cert, err := wire.Certificate()
	if err != nil {
		l.Close()
		return err
	}
	s.running.Go(func() { // Accept returns before Close has freed the port, so Stop waits for both
		<-s.ctx.Done()
		l.Close()
	})
	s.running.Go(func() {
		for {
			c, err := l.Accept()
			switch {
			case errors.Is(err, net.ErrClosed):
				return
			case err != nil: // for example, no file descriptor is left
				time.Sleep(retryPause)
			default:
				s.addUnknown(c)
				s.start(c, func() (*wire.Link, error) { return wire.Accept(wire.Tune(c), cert) })
			}
		}
	})
	return nil
}

// addUnknown adds a connection that is not authenticated yet. If there are too
// many, it closes the oldest one, since a rank needs only milliseconds.
func (s *Server) addUnknown(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unknown) == maxUnknown+len(s.members) {
		s.unknown[0].Close()
		s.unknown = s.unknown[1:]
	}
	s.unknown = append(s.unknown, c)
}

// removeUnknown removes a connection that was authenticated or has ended.
func (s *Server) removeUnknown(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unknown = slices.DeleteFunc(s.unknown, func(n net.Conn) bool { return n == c })
}

// Pipe returns a connection to the server within this process.
func (s *Server) Pipe() *wire.Link {
	ours, theirs := net.Pipe()
	s.start(theirs, func() (*wire.Link, error) { return &wire.Link{Conn: theirs}, nil })
	return &wire.Link{Conn: ours}
}

// start serves a connection, which the server owns from now on. link performs
// the TLS handshake if there is one.
func (s *Server) start(c net.Conn, link func() (*wire.Link, error)) {
	s.running.Go(func() {
		defer s.removeUnknown(c)
		defer c.Close()
		defer context.AfterFunc(s.ctx, func() { c.Close() })()
		if l, err := link(); err == nil {
			s.serve(l, func() { s.removeUnknown(c) })
		}
	})
}

// serve serves a connection until it ends or the rank leaves. It calls
// authenticated once it knows that the client is a rank.
func (s *Server) serve(l *wire.Link, authenticated func()) {
	l.SetReadDeadline(time.Now().Add(wire.MessageTimeout))
	hello, err := wire.Read(l, wire.MaxHello)
	if err != nil || hello.Kind != "hello" && hello.Kind != "connect" {
		return
	}
	l.SetReadDeadline(time.Time{})
	m := &member{Link: l, hello: hello, pass: rand.Text()}
	var answer wire.Message
	var all bool
	l.Answer(func() wire.Message { // first, since no other message has proofs
		answer, all = s.admit(m)
		return answer
	})
	if answer.Kind != "accepted" {
		return
	}
	authenticated()
	if hello.Kind == "connect" {
		select {
		case s.conns <- Conn{l, hello.Rank}:
			<-s.ctx.Done()
		case <-s.ctx.Done():
		}
		return
	}
	if all {
		s.announceStart()
	}
	for !m.left.Load() {
		msg, err := wire.Read(l, wire.MaxMessage)
		if err != nil {
			break
		}
		s.handle(m, msg)
	}
	s.depart(m)
}

// announceStart tells all ranks that everyone has joined. Rank 0 learns it last, because its
// process may exit as soon as Join returns, and the others must know by then whom they have lost.
func (s *Server) announceStart() {
	s.mu.Lock()
	zero := s.members[0]
	s.mu.Unlock()
	start := wire.Message{Kind: "start", Host: s.hello.Host, PID: s.hello.PID}
	s.tell(start, zero)
	zero.Send(start)
}

// admit adds a member or rejects it, and returns the answer. all reports
// whether the last rank has joined. The answer proves that rank 0 knows a
// secret only to a client that knows it.
func (s *Server) admit(m *member) (answer wire.Message, all bool) {
	run, token := s.secrets.Check(m.Link, m.hello)
	if !run {
		return wire.Message{Kind: "stranger", Words: wire.OtherRun}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch words := s.rejection(m.hello, token); {
	case words != "":
		s.rejected = fmt.Sprintf("a process on %s (pid %d) tried to join as rank %d and was rejected: %s",
			m.hello.Host, m.hello.PID, m.hello.Rank, words)
		answer = wire.Message{Kind: "refused", Words: words}
	case s.failure != nil:
		answer = *s.failure
	default:
		if m.hello.Kind == "hello" {
			s.members[m.hello.Rank] = m
			all = !slices.Contains(s.members, nil)
		}
		answer = wire.Message{Kind: "accepted", Host: s.hello.Host, PID: s.hello.PID, Pass: m.pass}
	}
	answer = s.secrets.Prove(m.Link, answer)
	if !token {
		answer.Token = nil
	}
	return answer, all
}

// rejection returns why a rank cannot join, or "". The caller holds mu.
func (s *Server) rejection(hello wire.Message, token bool) string {
	switch size := len(s.members); {
	case !token:
		return wire.OtherToken
	case hello.Version != s.hello.Version:
		return fmt.Sprintf("the joining rank uses protocol version %d, but rank 0 uses version %d; "+
			"build all ranks with the same shardfeed version", hello.Version, s.hello.Version)
	case hello.Size != size:
		return fmt.Sprintf("the joining rank has world size %d, but rank 0 has world size %d; "+
			"set the same WORLD_SIZE on all ranks", hello.Size, size)
	case hello.Rank < 0 || hello.Rank >= size:
		return fmt.Sprintf("rank %d is out of range for world size %d", hello.Rank, size)
	case hello.Kind == "connect":
		if first := s.members[hello.Rank]; first == nil || subtle.ConstantTimeCompare([]byte(hello.Pass), []byte(first.pass)) != 1 {
			return fmt.Sprintf("the connection does not come from the process that joined as rank %d", hello.Rank)
		}
	case s.members[hello.Rank] != nil:
		first := s.members[hello.Rank].hello
		return fmt.Sprintf("rank %d has already joined from %s (pid %d); set a unique RANK for each process",
			first.Rank, first.Host, first.PID)
	}
	return ""
}

func (s *Server) handle(m *member, msg wire.Message) {
	switch msg.Kind {
	case "set":
		s.mu.Lock()
		s.values[msg.Key] = msg.Value
		waiting := s.waiting[msg.Key]
		delete(s.waiting, msg.Key)
		s.mu.Unlock()
		for w, id := range waiting {
			w.Send(wire.Message{Kind: "value", ID: id, Key: msg.Key, Value: msg.Value})
		}
	case "get":
		s.mu.Lock()
		value, ok := s.values[msg.Key]
		if !ok {
			if s.waiting[msg.Key] == nil {
				s.waiting[msg.Key] = map[*member]uint64{}
			}
			s.waiting[msg.Key][m] = max(s.waiting[msg.Key][m], msg.ID) // its answer also answers earlier ones
		}
		s.mu.Unlock()
		if ok {
			m.Send(wire.Message{Kind: "value", ID: msg.ID, Key: msg.Key, Value: value})
		}
	case "fail":
		s.fail(m, msg.Words, msg.Late)
	case "expired":
		s.expired(m, msg.Words)
	case "leave":
		m.left.Store(true)
	}
}

// expired ends the run after the deadline of a rank that waits for the others,
// unless the last one has just joined.
func (s *Server) expired(m *member, until string) {
	missing := s.ranks(func(m *member) bool { return m == nil })
	if missing == "" {
		return
	}
	words := fmt.Sprintf("%s (world size %d) did not join %s", missing, len(s.members), until)
	s.mu.Lock()
	late := slices.Index(s.members, nil) + 1
	if s.rejected != "" {
		words += "; " + s.rejected
	}
	s.mu.Unlock()
	s.fail(m, wire.ErrorText(words), late)
}

// depart handles the end of a connection: the rank has left or died.
func (s *Server) depart(m *member) {
	if !m.left.Load() {
		s.fail(m, "", 0)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gone++
	if s.gone == len(s.members) {
		s.end()
	}
}

// Fail tells all ranks that rank 0 has failed. Rank 0 must have joined.
func (s *Server) Fail(words string) {
	s.mu.Lock()
	zero := s.members[0]
	s.mu.Unlock()
	s.fail(zero, words, 0)
}

// fail tells all ranks that a member has failed, if it is the first. late is
// [wire.Message.Late]. Rank 0 learns it last, since it may then end, and the
// server with it.
func (s *Server) fail(m *member, words string, late int) {
	s.mu.Lock()
	if s.failure != nil {
		s.mu.Unlock()
		return
	}
	s.failure = &wire.Message{Kind: "failed", Rank: m.hello.Rank, Host: m.hello.Host, PID: m.hello.PID, Words: words, Late: late}
	s.telling.Add(1)
	s.end()
	zero := s.members[0]
	s.mu.Unlock()
	s.tell(*s.failure, m, zero)
	m.Send(*s.failure)
	zero.Send(*s.failure)
	s.telling.Done()
}

// tell sends a message to all members except some, in parallel, so that one
// that doesn't read delays no other.
func (s *Server) tell(msg wire.Message, but ...*member) {
	s.mu.Lock()
	members := slices.Clone(s.members)
	s.mu.Unlock()
	var sending sync.WaitGroup
	for _, m := range members {
		if m != nil && !slices.Contains(but, m) {
			sending.Go(func() { m.Send(msg) })
		}
	}
	sending.Wait()
}

// ranks returns the ranks of the members selected by of: "ranks 2, 3" or "".
func (s *Server) ranks(of func(*member) bool) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var ranks []int
	for rank, m := range s.members {
		if of(m) {
			ranks = append(ranks, rank)
		}
	}
	if ranks == nil {
		return ""
	}
	return collective.Ranks(ranks)
}

// Wait waits until all ranks have left or one has failed. After
// wire.MessageTimeout it returns an error with those that have not left.
func (s *Server) Wait() error {
	select {
	case <-s.ended.Done():
		return nil
	case <-time.After(wire.MessageTimeout):
	}
	late := s.ranks(func(m *member) bool { return m != nil && !m.left.Load() })
	s.Fail("rank 0 closed the rendezvous store while other ranks were still connected")
	return fmt.Errorf("rendezvous: rank 0 timed out while shutting down: "+
		"%s did not disconnect within %v", late, wire.MessageTimeout)
}

// NextConn returns the next further connection that a rank has opened. It fails
// when ctx or the server ends.
func (s *Server) NextConn(ctx context.Context) (Conn, error) {
	select {
	case l := <-s.conns:
		return l, nil
	case <-ctx.Done():
		return Conn{}, context.Cause(ctx)
	case <-s.ctx.Done():
		return Conn{}, net.ErrClosed
	}
}

// Stop stops the server. It returns the failure of the run, or nil, after all
// ranks have been told.
func (s *Server) Stop() *wire.Message {
	s.telling.Wait()
	s.cancel()
	s.running.Wait()
	return s.failure
}

// Abort closes all connections without a message, as if the process had died.
func (s *Server) Abort() {
	s.mu.Lock()
	if s.failure == nil {
		s.failure = &wire.Message{}
	}
	s.mu.Unlock()
	s.cancel()
	s.running.Wait()
}
