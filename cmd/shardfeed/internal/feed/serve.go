package feed

import (
	"context"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/jobs"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/loader"
)

// A ProgressFunc installs hooks in the options that print progress and skipped rows. Call done once the dataset is
// open.
type ProgressFunc func(*storage.Options) (done func())

// server serves the batches and rows of one pipeline to Python.
type server struct {
	socket  *messageSocket
	running sync.WaitGroup

	request  Request
	table    Table
	pipeline *engine.Pipeline
	loader   *loader.Loader[*batch.Batch] // holds the worker and prefetch settings that iterations share
	draws    fixedDrawQueries
	reads    readCounter
	rows     *rows.Reader // encodes individual rows; nil unless Python reads rows
	scan     *fileScan    // nil unless Request.Scan is set
	writes   writeState
	warnings warningRouter
	// candidateCache caches the results of encodeCandidates, keyed by a weak pointer to the first candidate.
	candidateCache sync.Map
	stall          stallTracker
	jobs           jobs.Queue
	arena          *arena
	tempFile       tempFileName
	iterations     map[int64]*iteration // keyed by ID; accessed only by handleMessage

	describeMu  sync.Mutex // held while the output columns of stream transforms are stored in table
	isDescribed bool

	mu          sync.Mutex
	lentBatches map[int64]*batch.Batch // batches in use by Python, keyed by buffer ID
}

// Serve runs the pipeline of a Loader, until Python closes the message socket or exits. It takes ownership of the
// socket.
func Serve(socket int, show ProgressFunc) (err error) {
	s := &server{iterations: map[int64]*iteration{}, lentBatches: map[int64]*batch.Batch{}}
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
			s.handleMessage(ctx, m)
			continue
		}
		c, err := acceptCallConn(s.socket)
		if err != nil {
			return err
		}
		if s.pipeline == nil && !s.handleOpenRequest(ctx, c, show) {
			return c.socket.Close()
		}
		s.running.Go(func() { serveCalls(ctx, c, func(call Call) { s.handleCall(ctx, c, call) }) })
	}
	return nil
}

// shareMemory sends Python the shared memory file fd, which contains count buffers of size bytes each.
func (s *server) shareMemory(fd, size, count int) error {
	return s.socket.sendWithDescriptor(appendInt64s(nil, memoryMessage, int64(size), int64(count)), fd)
}
