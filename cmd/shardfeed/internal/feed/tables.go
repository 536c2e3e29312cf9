package feed

import (
	"context"
	"runtime/debug"
	"sync"
)

// tableServer tracks the datasets that a Python process has opened through ServeTables.
type tableServer struct {
	running sync.WaitGroup

	mu   sync.Mutex
	open map[int64]*table // keyed by the ID that Python assigned
}

// table is one dataset opened through ServeTables. It serves calls until its context is canceled.
type table struct {
	server
	ctx     context.Context
	close   context.CancelFunc
	useMu   sync.RWMutex // write-locked while the pipeline opens or closes, and read-locked during a call
	isReady bool
}

// ServeTables reads rows for all Datasets in a Python process, until Python closes the message socket or exits. It
// takes ownership of the socket.
func ServeTables(socket, parent int, show ProgressFunc) error {
	messages, err := newMessageSocket(socket)
	if err != nil {
		return err
	}
	go exitWithParent(parent)
	ts := &tableServer{open: map[int64]*table{}}
	ctx, cancel := context.WithCancel(context.Background())
	defer func() {
		cancel()
		messages.conn.Close()
		ts.running.Wait()
	}()
	for m, err := range messages.all() {
		if err != nil {
			return err
		}
		if len(m) == 2 && m[0] == closeMessage {
			ts.remove(m[1])
			continue
		}
		c, err := acceptCallConn(messages)
		if err != nil {
			return err
		}
		if len(m) == 2 && m[0] == openMessage {
			t := ts.add(ctx, m[1])
			ts.running.Go(func() { t.serve(c, show) })
		} else {
			ts.running.Go(func() { serveCalls(ctx, c, func(call Call) { ts.routeCall(c, call) }) })
		}
	}
	return nil
}

func (ts *tableServer) add(ctx context.Context, number int64) *table {
	t := new(table)
	t.ctx, t.close = context.WithCancel(ctx)
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.open[number] = t
	return t
}

func (ts *tableServer) remove(number int64) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if t := ts.open[number]; t != nil {
		delete(ts.open, number)
		t.close()
	}
}

// routeCall forwards call to the table that it addresses. It responds with an error if the table is not open, which
// can happen when a forked Python process uses a Dataset that its parent has closed.
func (ts *tableServer) routeCall(c callConn, call Call) {
	ts.mu.Lock()
	t := ts.open[call.Table]
	ts.mu.Unlock()
	if t == nil || !t.respondIfOpen(c, call) {
		c.sendFailure(Failure{Error: "the Dataset was closed", Kind: "closed"})
	}
}

// respondIfOpen executes call and sends the response to c. It returns false without responding if the table is not
// open, or is closed during the call.
func (t *table) respondIfOpen(c callConn, call Call) bool {
	t.useMu.RLock()
	var result []byte
	var err error
	if t.isReady {
		result, err = t.dispatch(t.ctx, call)
	}
	open := t.isReady && t.ctx.Err() == nil
	t.useMu.RUnlock()
	if open {
		t.warnings.flush(c.sendWarning)
		t.respond(c, result, err)
	}
	return open
}

// serve reads a Request from c and opens the table. It then blocks until t.ctx is canceled, and closes the table.
func (t *table) serve(c callConn, show ProgressFunc) {
	stop := context.AfterFunc(t.ctx, func() { c.socket.Close() }) // Python may be interrupted while sending the Request
	t.useMu.Lock()
	t.isReady = t.handleOpenRequest(t.ctx, c, show)
	t.useMu.Unlock()
	stop()
	c.socket.Close()

	<-t.ctx.Done()
	t.useMu.Lock()
	defer t.useMu.Unlock()
	t.isReady = false
	if t.pipeline != nil {
		t.pipeline.Close()
	}
	t.scan.close()
	t.pipeline, t.rows, t.scan = nil, nil, nil
	if t.request.Operation != nil { // the operation may have allocated large arrays
		debug.FreeOSMemory()
	}
}
