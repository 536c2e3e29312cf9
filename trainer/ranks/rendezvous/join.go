// Package rendezvous connects the ranks of a run, as torch.distributed's TCPStore does, and notifies them if a rank
// dies. Most programs only call [FromEnv], and pass the resulting [World] to the Join function in package local, nccl
// or mpi.
//
// FromEnv determines this process's rank from torchrun's environment variables. [Join] waits until all ranks have
// connected, and returns a [Store] in which they can share small values by key.
//
// Rank 0 runs a server, to which each rank keeps one connection. If a connection drops without Close, that rank is
// considered dead, and rank 0 notifies the other ranks immediately.
package rendezvous

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/platform/launchers"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/addrfile"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/server"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// World describes this process's place in a distributed run, and how to reach rank 0.
type World struct {
	// Rank ranges from 0 to Size-1 across all machines. LocalRank ranges from 0 to LocalSize-1 on this machine.
	Rank, Size, LocalRank, LocalSize int
	// Addr is the host:port of rank 0. It is optional if Size is 1, or if File, Agent or
	// Job is set, in which case rank 0 chooses a port.
	Addr string
	// File is a path that all ranks can see. Rank 0 writes its address there.
	File string
	// Agent is the host:port of a PyTorch TCPStore, such as torchrun's, in which rank 0 publishes its address under a
	// key derived from Job. It must run on rank 0's machine.
	Agent string
	// Job is a name that is unique among concurrent runs. Ranks with a different Job cannot join. If all ranks are on
	// one machine, they can find rank 0 by Job alone.
	Job string
	// Token is a secret that must be the same on all ranks. Rank 0 rejects
	// ranks that have a different token. [Join] describes the default.
	Token string
	// ListenFD is a file descriptor of an open listener for Addr, which rank 0
	// inherits from the launcher. If it is 0, rank 0 opens the port itself.
	ListenFD int
	// ReportFD, if not 0, is a file descriptor to which ranks write status lines for the launcher: "join 2" and
	// "joined 2" when rank 2 starts and completes Join, and "failed 1" when rank 1 has failed.
	ReportFD int

	joined *Store // set by Store.Handover
}

const (
	joinTimeout  = 60 * time.Second      // timeout for Join if its context has no deadline
	replyTimeout = time.Second           // how long to wait for rank 0 to reply to a rank's final message
	retryDelay   = 20 * time.Millisecond // delay between connection attempts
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
// Only ranks that know the run's secret can join. Without a Token or a File,
// that is the variable SHARDFEED_TOKEN, or else a random secret that Join keeps
// in the private file shardfeed/secret, below [os.UserConfigDir]. If it cannot
// write there, it uses the directory for temporary files. So ranks on machines
// that don't share a home directory need a token. Rank 0 keeps waiting after it
// has rejected a process.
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
	hasOnlyJobName := w.Addr+w.File+w.Agent == "" && w.Job != ""
	isLocalGroup := w.Size > 1 && w.LocalSize == w.Size
	temporary := hasOnlyJobName && isLocalGroup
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
	timeoutText := "within " + timeout.Round(100*time.Millisecond).String()
	s := newStore(w)
	if err := s.setDefaultToken(); err != nil {
		return nil, err
	}
	w.report("join", w.Rank)
	connect := s.dial
	if w.Rank == 0 {
		connect = s.serve
	}
	reply, err := connect(ctx, timeoutText)
	if err != nil {
		return nil, err
	}
	go s.receive(reply)
	if err = s.waitForAllRanks(ctx, timeoutText); err == nil {
		w.report("joined", w.Rank)
		if temporary && s.removeFile != nil {
			s.removeFile()
			s.removeFile = nil
		}
		return s, nil
	}
	s.link.Close()
	<-s.disconnected
	if s.server != nil {
		s.shutDownServer() // ignore its error in favor of err
	}
	return nil, err
}

// helloMessage returns the handshake message with which this rank identifies itself to rank 0.
func (w World) helloMessage() wire.Message {
	return wire.Message{Kind: "hello", Version: wire.Version, Size: w.Size, Rank: w.Rank, Host: hostname(), PID: os.Getpid()}
}

func hostname() string {
	host, _ := os.Hostname()
	return cmp.Or(host, "unknown host")
}

// waitForAllRanks waits until all ranks have joined. If ctx is done first, it asks rank 0 to fail the run, and waits
// briefly for the reply. timeoutText describes the timeout in error messages, as in "within 30s".
func (s *Store) waitForAllRanks(ctx context.Context, timeoutText string) error {
	select {
	case <-s.started:
		return nil
	case <-s.failed:
		return fmt.Errorf("rendezvous: %w", s.Err())
	case <-ctx.Done():
	}
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		timeoutText = fmt.Sprintf("before rank %d gave up: %v", s.world.Rank, context.Cause(ctx))
	}
	s.link.Send(wire.Message{Kind: "expired", Words: wire.SanitizeErrorText(timeoutText)})
	select {
	case <-s.started:
		return nil
	case <-s.failed:
		return fmt.Errorf("rendezvous: %w", s.Err())
	case <-time.After(replyTimeout):
		s.world.report("failed", 0)
		s.mu.Lock()
		defer s.mu.Unlock()
		return fmt.Errorf("rendezvous: rank 0 (%s, pid %d) at %s has stopped responding", s.rank0Err.Host, s.rank0Err.PID, s.world.Addr)
	}
}

// serve starts the rendezvous server on rank 0, connects to it in-process, and returns the handshake reply. The
// unused parameter gives it the same signature as dial.
func (s *Store) serve(ctx context.Context, _ string) (reply wire.Message, err error) {
	var info addrfile.File
	if s.world.Size > 1 && s.world.File != "" {
		if err := s.world.checkFile(ctx); err != nil {
			return reply, err
		}
	}
	if s.world.File+s.world.Agent != "" {
		info = addrfile.New(hostname(), os.Getpid())
	}
	s.secrets = wire.Secrets{Run: cmp.Or(info.Secret, s.world.Job), Token: s.token.value}
	s.server = server.New(s.world.helloMessage(), s.secrets)
	s.link = s.server.Pipe()
	reply, err = s.link.Handshake(s.world.helloMessage(), s.secrets)
	if err == nil && s.world.Size > 1 {
		err = s.listen(ctx, info) // rank 0 must join first
	}
	if err != nil {
		s.server.Abort()
	}
	return reply, err
}

// listen starts accepting connections from the other ranks. If info contains a secret, it listens on a free port, and
// publishes info with that address to the rendezvous file or the torchrun agent.
func (s *Store) listen(ctx context.Context, info addrfile.File) error {
	if info.Secret != "" {
		s.world.Addr = net.JoinHostPort(s.world.advertisedHost(), "0")
	}
	l, err := s.world.listen()
	if err != nil {
		return err
	}
	if err := s.server.Listen(l); err != nil || info.Secret == "" {
		return err
	}
	_, port, _ := net.SplitHostPort(l.Addr().String())
	s.world.Addr = net.JoinHostPort(s.world.advertisedHost(), port)
	info.Addr = s.world.Addr
	if s.world.Agent != "" {
		return s.publishToAgent(ctx, info)
	}
	return s.writeFile(ctx, info)
}

// listen returns rank 0's listening socket. It uses the inherited w.ListenFD if that is set, and otherwise opens the
// port in w.Addr.
func (w World) listen() (net.Listener, error) {
	if w.ListenFD > 0 {
		wire.CloseOnExec(w.ListenFD)
		f := os.NewFile(uintptr(w.ListenFD), "listener")
		defer f.Close() // net.FileListener duplicates the descriptor
		l, err := net.FileListener(f)
		if err != nil {
			return nil, fmt.Errorf("rendezvous: file descriptor %d is not a listening socket: %w; "+
				"unset SHARDFEED_LISTEN_FD if this process was not started by shardfeed launch", w.ListenFD, err)
		}
		return l, nil
	}
	addr := w.Addr
	if _, port, err := net.SplitHostPort(addr); err == nil && !launchers.IsLoopback(addr) {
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

// dial connects to rank 0, retrying until ctx is done, and returns the handshake reply. timeoutText describes the
// timeout in error messages, as in "within 30s".
func (s *Store) dial(ctx context.Context, timeoutText string) (reply wire.Message, err error) {
	dialOnce, target := s.dialAddr, "rank 0 at "+s.world.Addr
	advice := "check that rank 0 is running, and that MASTER_ADDR and MASTER_PORT, or the URL, are the same on all ranks"
	if s.world.File != "" {
		dialOnce, target = s.dialFile, "rank 0 through the rendezvous file "+s.world.File
		advice = "check that rank 0 is running, and that all ranks use the same rendezvous file"
	}
	if s.world.Agent != "" {
		dialOnce, target = s.dialAgent, "rank 0 through the torchrun agent at "+s.world.Agent
		advice = "check that rank 0 is running, and that MASTER_ADDR is set to its host"
	}
	var cause error
	var droppedBy string // the address that accepted the previous attempt's connection, but didn't reply
	for ctx.Err() == nil {
		began := time.Now()
		reply, retryErr, err := dialOnce(ctx)
		if retryErr == nil && s.isDefaultTokenRejected(reply) {
			if s.waitForNewToken(ctx) {
				continue
			}
			return reply, fmt.Errorf("%w; without SHARDFEED_TOKEN, all ranks must run as one user and share a home directory, "+
				"and this rank read its secret from %s", err, s.token.location)
		}
		if retryErr == nil {
			return reply, err
		}
		// A dropped connection alone doesn't prove that rank 0 has died: a proxy in front of a rank 0
		// that hasn't started yet drops connections too. But a proxy keeps its port open.
		wasDropped := droppedBy != "" && droppedBy == s.world.Addr
		if wasDropped && fault.Is(retryErr, syscall.ECONNREFUSED) {
			s.world.report("failed", 0)
			return reply, fmt.Errorf("rendezvous: rank 0 at %s has probably exited: "+
				"the port closed before rank %d received a reply; "+
				"see the output of rank 0 for the cause", s.world.Addr, s.world.Rank)
		}
		droppedBy = ""
		if errors.Is(retryErr, wire.ErrNoResponse) || fault.Is(retryErr, syscall.ECONNRESET) {
			droppedBy = s.world.Addr
		}
		// If the deadline cut this attempt short, the previous attempt's error is more informative.
		timeout, ok := errors.AsType[net.Error](retryErr)
		wasInterrupted := ctx.Err() != nil || ok && timeout.Timeout()
		if cause == nil || !wasInterrupted || time.Since(began) > replyTimeout/2 {
			cause = retryErr
		}
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
		}
	}
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return reply, fmt.Errorf("rendezvous: rank %d gave up connecting to %s: %w", s.world.Rank, target, context.Cause(ctx))
	}
	if cause == nil {
		cause = errors.New("the timeout expired before the first connection attempt could finish")
	}
	s.world.report("failed", 0)
	return reply, fmt.Errorf("rendezvous: rank %d could not connect to %s %s: %w; %s", s.world.Rank, target, timeoutText, cause, advice)
}

// dialAddr makes one attempt to connect to rank 0 at World.Addr, and returns the handshake reply. A transient failure
// is returned in retryErr, and a permanent one in err.
func (s *Store) dialAddr(ctx context.Context) (reply wire.Message, retryErr, err error) {
	s.secrets = wire.Secrets{Run: s.world.Job, Token: s.token.value}
	s.link, reply, retryErr = wire.Dial(ctx, s.world.Addr, s.world.helloMessage(), s.secrets)
	if errors.Is(retryErr, wire.ErrProtocol) {
		return reply, nil, fmt.Errorf("rendezvous: cannot connect to rank 0 because another program is listening at %s (%w); "+
			"specify a free port in MASTER_PORT (or wherever you set rank 0's address) on all ranks",
			s.world.Addr, retryErr)
	}
	return reply, retryErr, s.checkRejection(reply)
}

// checkRejection closes the connection and returns an error if rank 0's handshake reply rejects this rank.
func (s *Store) checkRejection(reply wire.Message) error {
	if reply.Kind != "refused" && reply.Kind != "stranger" {
		return nil
	}
	s.link.Close()
	return fmt.Errorf("rendezvous: rank 0 at %s rejected rank %d: %s", s.world.Addr, s.world.Rank, reply.Words)
}
