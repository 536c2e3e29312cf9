package feed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"os"
	"sync"
	"syscall"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/jobs"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// Show sets the hooks that print progress and skipped rows. The caller calls done when
// the data is open.
type Show func(*shards.Options) (done func())

// server holds the state of Serve.
type server struct {
	socket  *net.UnixConn
	send    sync.Mutex // held while a message is sent
	running sync.WaitGroup

	request  Request
	table    Table
	pipeline *pipeline.Pipeline
	rows     *rows.Reader // nil without Request.AsRows
	scan     *scan        // nil without Request.Scan
	writes   writeState
	warnings warnings
	// encodedCalls caches the results of encodeCall. The key is a weak pointer to the first candidate.
	encodedCalls sync.Map
	stall        stallCause
	jobs         jobs.Queue
	arena        *arena
	iterations   map[int64]*iteration // used by handle only

	describing sync.Mutex // is held while the columns of streams are set
	described  bool

	mu   sync.Mutex
	lent map[int64]*batch.Batch // the batches that Python has, by buffer
}

// Serve runs the pipeline of a Loader, until Python closes the message socket or ends. It takes
// ownership of the socket.
func Serve(socket int, show Show) (err error) {
	s := &server{iterations: map[int64]*iteration{}, lent: map[int64]*batch.Batch{}}
	if s.socket, err = unixConn(socket); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer func() {
		cancel()
		s.socket.Close()
		s.running.Wait()
		s.writes.closeScan()
		if s.pipeline != nil {
			s.pipeline.Close()
		}
	}()
	for m, err := range messages(s.socket) {
		if err != nil {
			return err
		}
		if s.pipeline != nil && len(m.values) > 0 && m.values[0] != socketMessage {
			s.handle(ctx, m.values)
			continue
		}
		c, err := newCaller(m.rights)
		if err != nil {
			return err
		}
		if s.pipeline == nil && !s.answerRequest(ctx, c, show) {
			return c.socket.Close()
		}
		s.running.Go(func() { answerCalls(ctx, c, func(call Call) { s.answerCall(ctx, c, call) }) })
	}
	return nil
}

// message is a message from Python. rights has the descriptor that came with it, and is valid until
// the next message.
type message struct {
	values []int64
	rights []byte
}

// messages yields the messages from Python, until Python closes the socket.
func messages(socket *net.UnixConn) iter.Seq2[message, error] {
	return func(yield func(message, error) bool) {
		data, rights := make([]byte, 1<<16), make([]byte, 64)
		for {
			n, r, _, _, err := socket.ReadMsgUnix(data, rights)
			if errors.Is(err, syscall.ECONNRESET) || errors.Is(err, io.EOF) {
				return
			}
			if err != nil {
				yield(message{}, fmt.Errorf("feed: read from the socket: %w", err))
				return
			}
			if !yield(message{decode(data[:n]), rights[:r]}, nil) {
				return
			}
		}
	}
}

// unixConn takes ownership of a socket. Package net waits in the runtime's poller. A blocking system
// call would keep a core from the pipeline's workers for some milliseconds.
func unixConn(socket int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(socket), "socket")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, fmt.Errorf("feed: %w", err)
	}
	unix, ok := conn.(*net.UnixConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("feed: descriptor %d isn't a Unix socket", socket), conn.Close())
	}
	return unix, nil
}

// share sends new memory to Python.
func (s *server) share(fd, size, count int) error {
	s.send.Lock()
	defer s.send.Unlock()
	if _, err := s.socket.Write(encode(nil, memoryMessage, int64(size), int64(count))); err != nil {
		return err
	}
	_, _, err := s.socket.WriteMsgUnix([]byte{0}, rightsOf(fd), nil)
	return err
}

// write sends a message to Python.
func (s *server) write(message []byte) error {
	s.send.Lock()
	defer s.send.Unlock()
	_, err := s.socket.Write(message)
	return err
}
