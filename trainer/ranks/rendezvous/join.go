// Package rendezvous connects the ranks of a run, as torch.distributed's TCPStore does, and tells
// them if one dies. Most programs need only [FromEnv], and pass its [World] to the Join of package
// local, nccl or mpi.
//
// FromEnv reads torchrun's environment variables, which say what rank this process is. [Join] waits
// until all ranks have connected. It returns a [Store], in which they share small values by key.
//
// Rank 0 serves the others, each over one connection. If a connection ends
// without Close, that rank has died, and rank 0 tells the others at once.
package rendezvous

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/addrfile"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/server"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// World describes this process among the ranks, and how to reach rank 0.
type World struct {
	// Rank counts from 0 to Size-1 over all machines, LocalRank from 0 to
	// LocalSize-1 on this one.
	Rank, Size, LocalRank, LocalSize int
	// Addr is the host:port of rank 0. It is optional if Size is 1, or if File, Agent or
	// Job is set, in which case rank 0 chooses a port.
	Addr string
	// File is a path that all ranks can see. Rank 0 writes its address there.
	File string
	// Agent is host:port of a TCPStore of PyTorch, such as torchrun's, where
	// rank 0 stores its address under Job. Its host is the machine of rank 0.
	Agent string
	// Job is a name that no other run has at the same time. Ranks of another Job
	// can't join. If all ranks are on one machine, it is enough to find rank 0.
	Job string
	// Token is a secret that must be the same on all ranks. Rank 0 rejects
	// ranks that have a different token.
	Token string
	// ListenFD is a file descriptor of an open listener for Addr, which rank 0
	// inherits from the launcher. If it is 0, rank 0 opens the port itself.
	ListenFD int
	// ReportFD is a file descriptor to which ranks write lines for the
	// launcher, if it is not 0: "join 2" and "joined 2" when rank 2 begins and
	// ends its Join, and "failed 1" when rank 1 has failed.
	ReportFD int

	joined *Store // set by Store.Handover
}

const (
	joinTimeout = 60 * time.Second      // of Join if ctx has no deadline
	replyTime   = time.Second           // for the reply to a rank's last message
	retryPause  = 20 * time.Millisecond // between attempts to connect
)

// Join connects this rank to rank 0 and returns once all ranks have joined.
// After the deadline of ctx, or 60 s if it has none, it fails on every rank
// with an error that names the missing ones. It fails earlier if rank 0 rejects
// this rank, if a rank that has joined dies, or if rank 0 dies while this rank
// waits for its first reply.
//
// If Addr is a loopback address, rank 0 listens only there, and otherwise on
// its port on all interfaces. Join closes ListenFD.
//
// With File, rank 0 listens on a free port, on loopback if all ranks are on
// this machine. The file contains the address and a new secret, and only its
// user can read it. Close removes it. If a killed run has left a file, rank 0
// replaces it, and the other ranks wait for that. Join fails on rank 0 if the
// run that wrote the file is still alive, or if the path is a non-empty file that is
// not a rendezvous file.
//
// With only a Job, the ranks use such a file in the system's directory for
// temporary files until they have joined.
func Join(ctx context.Context, w World) (*Store, error) {
	if w.joined != nil {
		return w.joined, nil
	}
	temporary := w.Addr+w.File+w.Agent == "" && w.Job != "" && w.Size > 1 && w.LocalSize == w.Size
	if temporary {
		w.File = jobFile(w.Job)
	}
	switch {
	case w.Rank < 0 || w.Rank >= w.Size || w.Size > maxRanks:
		return nil, fmt.Errorf("rendezvous: invalid rank %d or world size %d: "+
			"the world size must be between 1 and %d, and the rank must be in [0, world size)", w.Rank, w.Size, maxRanks)
	case w.Size > 1 && w.Addr+w.File+w.Agent == "":
		return nil, fmt.Errorf("rendezvous: rank %d of %d does not know the address of rank 0; "+
			"set MASTER_ADDR and MASTER_PORT on all ranks (with mpirun, pass them using the -x flag)", w.Rank, w.Size)
	}
	timeout := joinTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(0, time.Until(deadline))
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	waited := "within " + timeout.Round(100*time.Millisecond).String()
	s := newStore(w)
	w.report("join", w.Rank)
	connect := s.dial
	if w.Rank == 0 {
		connect = s.serve
	}
	first, err := connect(ctx, waited)
	if err != nil {
		return nil, err
	}
	go s.receive(first)
	if err = s.wait(ctx, waited); err == nil {
		w.report("joined", w.Rank)
		if temporary && s.removeFile != nil {
			s.removeFile()
			s.removeFile = nil
		}
		return s, nil
	}
	s.link.Close()
	<-s.ended
	if s.server != nil {
		s.shut() // ignores a further error
	}
	return nil, err
}

// hello returns the first message of a rank.
func (w World) hello() wire.Message {
	return wire.Message{Kind: "hello", Version: wire.Version, Size: w.Size, Rank: w.Rank, Host: hostname(), PID: os.Getpid()}
}

func hostname() string {
	host, _ := os.Hostname()
	return cmp.Or(host, "unknown host")
}

// wait waits until all ranks have joined. When ctx ends, it tells rank 0, which
// ends the run, and waits for the reply.
func (s *Store) wait(ctx context.Context, waited string) error {
	select {
	case <-s.started:
		return nil
	case <-s.failed:
		return fmt.Errorf("rendezvous: %w", s.Err())
	case <-ctx.Done():
	}
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		waited = fmt.Sprintf("before rank %d gave up: %v", s.world.Rank, context.Cause(ctx))
	}
	s.link.Send(wire.Message{Kind: "expired", Words: wire.ErrorText(waited)})
	select {
	case <-s.started:
		return nil
	case <-s.failed:
		return fmt.Errorf("rendezvous: %w", s.Err())
	case <-time.After(replyTime):
		s.world.report("failed", 0)
		s.mu.Lock()
		defer s.mu.Unlock()
		return fmt.Errorf("rendezvous: rank 0 (%s, pid %d) at %s has stopped responding", s.zero.Host, s.zero.PID, s.world.Addr)
	}
}

// serve starts the server on rank 0 and connects rank 0 to it.
func (s *Store) serve(ctx context.Context, _ string) (first wire.Message, err error) {
	var own addrfile.File
	if s.world.Size > 1 && s.world.File != "" {
		if err := s.world.checkFile(ctx); err != nil {
			return first, err
		}
	}
	if s.world.File+s.world.Agent != "" {
		own = addrfile.New(hostname(), os.Getpid())
	}
	s.secrets = wire.Secrets{Run: cmp.Or(own.Secret, s.world.Job), Token: s.world.Token}
	s.server = server.New(s.world.hello(), s.secrets)
	s.link = s.server.Pipe()
	first, err = s.link.Handshake(s.world.hello(), s.secrets)
	if err == nil && s.world.Size > 1 {
		err = s.listen(ctx, own) // rank 0 must join first
	}
	if err != nil {
		s.server.Abort()
	}
	return first, err
}

// listen accepts the other ranks. If they don't know its address, it writes it to
// the file or the agent.
func (s *Store) listen(ctx context.Context, own addrfile.File) error {
	if own.Secret != "" {
		s.world.Addr = net.JoinHostPort(s.world.host(), "0")
	}
	l, err := s.world.listen()
	if err != nil {
		return err
	}
	if own.Secret+s.world.Token == "" && !loopback(l.Addr().String()) {
		slog.Warn("the rendezvous port is unauthenticated, so anyone who can reach it can join the run; "+
			"set SHARDFEED_TOKEN to the same long, random value on all nodes "+
			"(if you use shardfeed launch, set SHARDFEED_RDZV_SECRET instead)", "port", l.Addr().(*net.TCPAddr).Port)
	}
	if err := s.server.Listen(l); err != nil || own.Secret == "" {
		return err
	}
	_, port, _ := net.SplitHostPort(l.Addr().String())
	s.world.Addr = net.JoinHostPort(s.world.host(), port)
	own.Addr = s.world.Addr
	if s.world.Agent != "" {
		return s.tellAgent(ctx, own)
	}
	return s.writeFile(ctx, own)
}

// listen returns the listener of rank 0, which it may have inherited.
func (w World) listen() (net.Listener, error) {
	if w.ListenFD > 0 {
		wire.CloseOnExec(w.ListenFD)
		f := os.NewFile(uintptr(w.ListenFD), "listener")
		defer f.Close() // the listener has a copy
		l, err := net.FileListener(f)
		if err != nil {
			return nil, fmt.Errorf("rendezvous: file descriptor %d is not a listening socket: %w; "+
				"unset SHARDFEED_LISTEN_FD if this process was not started by shardfeed launch", w.ListenFD, err)
		}
		return l, nil
	}
	addr := w.Addr
	if _, port, err := net.SplitHostPort(addr); err == nil && !loopback(addr) {
		addr = net.JoinHostPort("", port)
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("rendezvous: rank 0 cannot listen on %s: %w; "+
			"specify a free port in MASTER_PORT (or wherever you set rank 0's address) on all ranks, "+
			"or let shardfeed launch choose the port", w.Addr, err)
	}
	return l, nil
}

// dial tries to connect to rank 0 until ctx ends.
func (s *Store) dial(ctx context.Context, waited string) (first wire.Message, err error) {
	dialOnce, zero := s.dialAddr, "rank 0 at "+s.world.Addr
	advice := "check that rank 0 is running, and that MASTER_ADDR and MASTER_PORT, or the URL, are the same on all ranks"
	if s.world.File != "" {
		dialOnce, zero = s.dialFile, "rank 0 through the rendezvous file "+s.world.File
		advice = "check that rank 0 is running, and that all ranks use the same rendezvous file"
	}
	if s.world.Agent != "" {
		dialOnce, zero = s.dialAgent, "rank 0 through the torchrun agent at "+s.world.Agent
		advice = "check that rank 0 is running, and that MASTER_ADDR is set to its host"
	}
	var cause error
	var droppedBy string // the address that accepted the previous attempt's connection, but didn't reply
	for ctx.Err() == nil {
		began := time.Now()
		first, retry, err := dialOnce(ctx)
		if retry == nil {
			return first, err
		}
		// A dropped connection alone doesn't prove that rank 0 has died: a proxy in front of a rank 0
		// that hasn't started yet drops connections too. But a proxy keeps its port open.
		wasDropped := droppedBy != "" && droppedBy == s.world.Addr
		if wasDropped && errors.Is(retry, syscall.ECONNREFUSED) {
			s.world.report("failed", 0)
			return first, fmt.Errorf("rendezvous: rank 0 at %s has probably exited: "+
				"the port closed before rank %d received a reply; "+
				"see the output of rank 0 for the cause", s.world.Addr, s.world.Rank)
		}
		droppedBy = ""
		if errors.Is(retry, wire.ErrSilent) || errors.Is(retry, syscall.ECONNRESET) {
			droppedBy = s.world.Addr
		}
		// If the deadline has ended this attempt, the error of the one before
		// says more.
		timeout, ok := errors.AsType[net.Error](retry)
		cut := ctx.Err() != nil || ok && timeout.Timeout()
		if cause == nil || !cut || time.Since(began) > replyTime/2 {
			cause = retry
		}
		select {
		case <-time.After(retryPause):
		case <-ctx.Done():
		}
	}
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return first, fmt.Errorf("rendezvous: rank %d gave up connecting to %s: %w", s.world.Rank, zero, context.Cause(ctx))
	}
	if cause == nil {
		cause = errors.New("the timeout expired before the first connection attempt could finish")
	}
	s.world.report("failed", 0)
	return first, fmt.Errorf("rendezvous: rank %d could not connect to %s %s: %w; %s", s.world.Rank, zero, waited, cause, advice)
}

// dialAddr tries once to connect to Addr. If it makes sense to try again, the
// error is retry.
func (s *Store) dialAddr(ctx context.Context) (first wire.Message, retry, err error) {
	s.secrets = wire.Secrets{Run: s.world.Job, Token: s.world.Token}
	s.link, first, retry = wire.Dial(ctx, s.world.Addr, s.world.hello(), s.secrets)
	if errors.Is(retry, wire.ErrForeign) {
		return first, nil, fmt.Errorf("rendezvous: cannot connect to rank 0 because another program is listening at %s (%w); "+
			"specify a free port in MASTER_PORT (or wherever you set rank 0's address) on all ranks",
			s.world.Addr, retry)
	}
	return first, retry, s.rejected(first)
}

// rejected returns an error if rank 0 has rejected this rank.
func (s *Store) rejected(first wire.Message) error {
	if first.Kind != "refused" && first.Kind != "stranger" {
		return nil
	}
	s.link.Close()
	return fmt.Errorf("rendezvous: rank 0 at %s rejected rank %d: %s", s.world.Addr, s.world.Rank, first.Words)
}
