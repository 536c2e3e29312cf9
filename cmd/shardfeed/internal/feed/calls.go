package feed

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
)

var errUnknownCall = errors.New("feed: received an unknown request from Python; " +
	"check that the Python package and the shardfeed command are the same version")

// callConn is the Go end of a call socket, on which Python sends JSON requests and waits for the responses.
type callConn struct {
	socket  *net.UnixConn
	decoder *json.Decoder
	source  *heldSource // during shardfeed.write, the source rows most recently sent on this socket
}

// acceptCallConn opens the socket whose file descriptor was attached to the last message from Python, and sends an
// acknowledgment on it.
func acceptCallConn(messages *messageSocket) (c callConn, err error) {
	fd, err := messages.takeDescriptor()
	if err != nil {
		return c, err
	}
	if c.socket, err = newUnixConn(fd); err != nil {
		return c, err
	}
	c.decoder = json.NewDecoder(c.socket)
	c.decoder.DisallowUnknownFields()
	c.source = new(heldSource)
	c.send(arrivedAnswer)
	return c, nil
}

// respond sends result to Python, or sends err as a Failure if it is not nil.
func (s *server) respond(c callConn, result []byte, err error) {
	if err != nil {
		c.sendFailure(s.request.toFailure(err))
	} else {
		c.send(resultAnswer, result)
	}
}

func (c callConn) sendFailure(f Failure) {
	text, _ := json.Marshal(f)
	c.send(failureAnswer, text)
}

func (c callConn) sendWarning(w warning) { c.send(w.answerKind(), []byte(w.text)) }

// send writes one response of the given kind to the socket. Its body is the concatenation of parts.
func (c callConn) send(kind int64, parts ...[]byte) {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	message := append(net.Buffers{appendInt64s(nil, kind, int64(size))}, parts...)
	_, _ = message.WriteTo(c.socket) // if Python has exited, the next read fails
}

// serveCalls decodes JSON requests from c and calls handle for each, until Python closes the socket or ctx is
// canceled.
func serveCalls[C any](ctx context.Context, c callConn, handle func(C)) {
	defer c.socket.Close()
	defer context.AfterFunc(ctx, func() { c.socket.Close() })()
	for {
		var text json.RawMessage
		if c.decoder.Decode(&text) != nil {
			return
		}
		var call C
		if err := json.Unmarshal(text, &call); err != nil {
			c.sendFailure(new(Request).toFailure(invalidRequest{err}))
			continue
		}
		handle(call)
	}
}

// handleCall executes a call from Python and sends the response, preceded by any pending warnings for that caller.
func (s *server) handleCall(ctx context.Context, c callConn, call Call) {
	if call.Enlist != nil {
		s.serveJobs(ctx, c, *call.Enlist)
		return
	}
	if call.Write != nil {
		s.serveWrite(ctx, c, *call.Write)
		return
	}
	restore := func() {}
	// After a change of files, a resumed run may have no further batch that could carry the warning.
	resumesCountedData := call.Resume != nil && !s.table.Streams
	if call.Seek != nil || call.Describe || resumesCountedData { // the training loop is blocked on this call, so send warnings here
		restore = s.warnings.redirect(c.sendWarning)
	}
	result, isOfWrite, err := s.dispatchWriteCall(ctx, c, call)
	if !isOfWrite {
		result, err = s.dispatch(ctx, call)
	}
	restore()
	switch {
	case call.isFromWorker():
		s.warnings.peek(c.sendWarning)
	case call.Bookmarks == nil: // state_dict must not fail if warnings are errors
		s.warnings.flush(c.sendWarning)
	}
	s.respond(c, result, err)
}

// isFromWorker reports whether c is one of the calls that Python worker processes make.
func (c *Call) isFromWorker() bool {
	readsRows := c.Rows != nil || c.Replacement != nil
	readsOrigins := c.Origin != nil || c.Origins != nil
	isForWrite := c.Held != 0 || c.Put != 0
	return readsRows || readsOrigins || isForWrite
}

// dispatch performs the operation that c requests, and returns the encoded result.
func (s *server) dispatch(ctx context.Context, c Call) ([]byte, error) {
	switch {
	case c.Waiting:
		return json.Marshal(cmp.Or(truncate(s.jobs.DescribePending()), s.stall.cause()))
	case c.Warnings:
		return json.Marshal(nil)
	case s.scan != nil:
		return nil, errUnknownCall
	case c.Seek != nil:
		s.pipeline.Seek(c.Seek.Epoch, c.Seek.Index)
		return json.Marshal(nil)
	case c.Jump != nil:
		s.pipeline.Jump(c.Jump[0], c.Jump[1])
		return json.Marshal(nil)
	case c.Origin != nil:
		return json.Marshal(s.pipeline.Origin(*c.Origin))
	case c.Origins != nil:
		return s.lookUpOrigins(ctx, c.Origins)
	case c.Describe:
		return s.describeStreams(ctx)
	case c.Bookmarks != nil:
		return json.Marshal(s.pipeline.Cursor(batch.Step{Epoch: c.Bookmarks.Epoch, Index: c.Bookmarks.Index - 1}).Bookmarks)
	case c.Resume != nil:
		return s.resume(*c.Resume)
	case c.ParseOrder != nil:
		return json.Marshal(engine.ParseOrder(*c.ParseOrder))
	case c.CompareFiles != nil:
		return s.compareFiles(c.CompareFiles[0], c.CompareFiles[1])
	case c.CheckMeanings != nil:
		return checkMeanings(c.CheckMeanings[0], c.CheckMeanings[1])
	case c.Resolve != nil:
		b, err := s.resolveStep(ctx, *c.Resolve, nil)
		if err != nil {
			return nil, err
		}
		defer b.Release()
		return json.Marshal(map[string][]int{"Samples": b.Samples, "Sources": b.Sources})
	case c.Replacement != nil:
		return s.findReplacement(ctx, *c.Replacement, c.sampler())
	case c.Stamp:
		stamp, err := fingerprintFiles(s.pipeline.Tables())
		if err != nil {
			return nil, err
		}
		return json.Marshal(stamp)
	case c.Lost:
		return json.Marshal(s.pipeline.LostRows())
	case c.Units:
		units, err := s.pipeline.Units()
		if err != nil {
			return nil, invalidRequest{err}
		}
		return json.Marshal(units)
	case c.OmittedRow:
		row, err := s.draws.OmittedRow()
		if err != nil {
			return nil, err
		}
		return json.Marshal(row)
	case c.Stats:
		return s.stats()
	case c.Rows != nil && s.rows != nil && s.table.Streams:
		ctx, stop := s.jobs.Watch(ctx)
		defer stop()
		payload, err := s.readRows(ctx, c)
		return payload, s.classifyReadError(ctx, err)
	case c.Rows != nil && s.rows != nil:
		return s.readRows(ctx, c)
	}
	return nil, errUnknownCall
}

// readRows handles Call.Rows. It reads the requested rows and returns them encoded for Python.
func (s *server) readRows(ctx context.Context, c Call) ([]byte, error) {
	s.reads.add(*c.Rows)
	if c.Photos {
		return s.rows.RowsWithDeferredJPEGs(ctx, *c.Rows, c.sampler())
	}
	return s.rows.Rows(ctx, *c.Rows, c.sampler(), c.Files...)
}

// readCounter counts the steps and samples that have been requested from the dataset, whether for batches built in Go
// or for Python workers.
type readCounter struct{ steps, samples atomic.Int64 }

func (c *readCounter) add(step batch.Step) {
	c.steps.Add(1)
	c.samples.Add(int64(len(step.Samples)))
}

// meanSamples returns the average number of samples per step.
func (c *readCounter) meanSamples() float64 {
	return float64(c.samples.Load()) / float64(max(1, c.steps.Load()))
}

// stats handles Call.Stats. It returns the pipeline's performance statistics as JSON, with durations in seconds.
func (s *server) stats() ([]byte, error) {
	all := s.pipeline.Stats()
	if s.rows != nil {
		all = s.rows.Stats()
	}
	pace := s.loader.Pace()
	transforms, computing := s.jobs.TotalTime()
	if transforms > all.Download+all.Decode {
		pace.Computing = float64(computing) / float64(transforms)
	}
	return json.Marshal(map[string]any{
		"download": all.Download.Seconds(), "decode": all.Decode.Seconds(), "gather": all.Gather.Seconds(), "user_code": transforms.Seconds(),
		"opening": all.Wait.Seconds(), "for_images": all.ImageAdvice(),
		"workers": pace.Workers, "prefetch": pace.Prefetch + s.table.MaxAhead, "batch_rows": s.reads.meanSamples(),
		"shortfall": pace.Shortfall, "fetch": pace.Fetch.Seconds(), "computing": pace.Computing,
	})
}
