package feed

import (
	"context"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/jobs"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// A ProgressFunc installs hooks in the options that print progress and skipped rows. Call done once the dataset is
// open.
type Show func(*shards.Options) (done func())

// server serves the batches and rows of one pipeline to Python.
type server struct {
	socket  *messageSocket
	running sync.WaitGroup

	request  Request
	table    Table
	pipeline *pipeline.Pipeline
	loader   *loader.Loader[*batch.Batch] // holds the worker and prefetch settings that iterations share
	reads    readCounter
	rows     *rows.Reader // encodes individual rows; nil unless Python reads rows
	scan     *scan        // nil unless Request.Scan is set
	writes   writeState
	warnings warnings
	// candidateCache caches the results of encodeCandidates, keyed by a weak pointer to the first candidate.
	encodedCalls sync.Map
	stall        stallCause
	jobs         jobs.Queue
	arena        *arena
	temporary    temporaryName
	iterations   map[int64]*iteration // keyed by ID; accessed only by handleMessage

	describing sync.Mutex // held while the output columns of stream transforms are stored in table
	described  bool

	mu   sync.Mutex
	lent map[int64]*batch.Batch // batches in use by Python, keyed by buffer ID
}

// Serve runs the pipeline of a Loader, until Python closes the message socket or exits. It takes ownership of the
// socket.
func Serve(socket int, show Show) (err error) {
	s := &server{iterations: map[int64]*iteration{}, lent: map[int64]*batch.Batch{}}
	if s.socket, err = newMessageSocket(socket); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer func() {
		cancel()
		s.socket.conn.Close()
		s.running.Wait()
		s.writes.closeScan()
		if s.pipeline != nil {
			s.pipeline.Close()
		}
	}()
	for m, err := range s.socket.all() {
		if err != nil {
			return err
		}
		if s.pipeline != nil && m[0] != socketMessage {
			s.handle(ctx, m)
			continue
		}
		c, err := newCaller(s.socket)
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

// shareMemory sends Python the shared memory file fd, which contains count buffers of size bytes each.
func (s *server) share(fd, size, count int) error {
	return s.socket.sendWith(encode(nil, memoryMessage, int64(size), int64(count)), fd)
}
