package feed

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

var errUnknownCall = errors.New("feed: received an unknown request from Python; " +
	"check that the Python package and the shardfeed command are the same version")

// caller is Go's end of a call socket.
type caller struct {
	socket *net.UnixConn
	calls  *json.Decoder
	source *heldSource // of the last payload, in a write
}

// newCaller takes the call socket that came with the last message, and tells Python that it has arrived.
func newCaller(from *messageSocket) (c caller, err error) {
	fd, err := from.descriptor()
	if err != nil {
		return c, err
	}
	if c.socket, err = unixConn(fd); err != nil {
		return c, err
	}
	c.calls = json.NewDecoder(c.socket)
	c.calls.DisallowUnknownFields()
	c.source = new(heldSource)
	c.send(arrivedAnswer)
	return c, nil
}

// answer sends the result of a call, or its error.
func (s *server) answer(c caller, result []byte, err error) {
	if err != nil {
		c.fail(s.request.failure(err))
	} else {
		c.send(resultAnswer, result)
	}
}

func (c caller) fail(f Failure) {
	text, _ := json.Marshal(f)
	c.send(failureAnswer, text)
}

func (c caller) warn(w warning) { c.send(w.answerKind(), []byte(w.text)) }

// send sends one answer, whose content is the concatenation of parts.
func (c caller) send(kind int64, parts ...[]byte) {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	message := append(net.Buffers{encode(nil, kind, int64(size))}, parts...)
	_, _ = message.WriteTo(c.socket) // if Python has gone, the next read says so
}

// answerCalls passes each call to answer, until Python closes the socket or ctx ends.
func answerCalls[C any](ctx context.Context, c caller, answer func(C)) {
	defer c.socket.Close()
	defer context.AfterFunc(ctx, func() { c.socket.Close() })()
	for {
		var text json.RawMessage
		if c.calls.Decode(&text) != nil {
			return
		}
		var call C
		if err := json.Unmarshal(text, &call); err != nil {
			c.fail(new(Request).failure(invalidRequest{err}))
			continue
		}
		answer(call)
	}
}

// answerCall answers a call, after the warnings that its caller should get.
func (s *server) answerCall(ctx context.Context, c caller, call Call) {
	if call.Enlist != nil {
		s.serveJobs(ctx, c, *call.Enlist)
		return
	}
	if call.Write != nil {
		s.serveWrite(ctx, c, *call.Write)
		return
	}
	restore := func() {}
	if call.Seek != nil || call.Describe { // the loop waits for this answer, and not for a batch
		restore = s.warnings.redirect(c.warn)
	}
	result, isOfWrite, err := s.callOfWrite(ctx, c, call)
	if !isOfWrite {
		result, err = s.call(ctx, call)
	}
	restore()
	switch {
	case call.Rows != nil || call.Replacement != nil || call.Origin != nil || call.Origins != nil || call.Held != 0 || call.Put != 0: // from a worker
		s.warnings.peek(c.warn)
	case call.Bookmarks == nil: // state_dict must not fail if warnings are errors
		s.warnings.flush(c.warn)
	}
	s.answer(c, result, err)
}

// call returns the result of a call.
func (s *server) call(ctx context.Context, c Call) ([]byte, error) {
	if len(c.Allowed) > 0 {
		ctx = withAllowed(ctx, c.Allowed)
	}
	switch {
	case c.Waiting:
		return json.Marshal(cmp.Or(truncated(s.jobs.Waiting()), s.stall.cause()))
	case c.Warnings:
		return json.Marshal(nil)
	case c.Next && s.scan != nil:
		return s.nextRows(ctx)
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
		return s.origins(ctx, c.Origins)
	case c.Describe:
		return s.describe(ctx)
	case c.Bookmarks != nil:
		return json.Marshal(s.pipeline.Cursor(batch.Step{Epoch: c.Bookmarks.Epoch, Index: c.Bookmarks.Index - 1}).Bookmarks)
	case c.Resume != nil:
		return s.resume(*c.Resume)
	case c.ParseOrder != nil:
		return json.Marshal(pipeline.ParseOrder(*c.ParseOrder))
	case c.Resolve != nil:
		b, err := s.resolve(ctx, *c.Resolve, nil)
		if err != nil {
			return nil, err
		}
		defer b.Release()
		return json.Marshal(map[string][]int{"Samples": b.Samples, "Sources": b.Sources})
	case c.Replacement != nil:
		return s.replacement(ctx, *c.Replacement)
	case c.Stamp:
		stamp, err := s.pipeline.Stamp()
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
	case c.Stats:
		return s.stats()
	case c.Rows != nil && s.rows != nil && s.table.Streams:
		ctx, stop := s.jobs.Watch(ctx)
		defer stop()
		payload, err := s.payload(ctx, c)
		return payload, s.readingError(ctx, err)
	case c.Rows != nil && s.rows != nil:
		return s.payload(ctx, c)
	}
	return nil, errUnknownCall
}

// payload returns the result of Call.Rows.
func (s *server) payload(ctx context.Context, c Call) ([]byte, error) {
	s.reads.add(*c.Rows)
	if c.Photos {
		return s.rows.RowsWithPhotos(ctx, *c.Rows)
	}
	return s.rows.Rows(ctx, *c.Rows, c.Files...)
}

// readCounter counts the steps whose rows were requested from the files, by an iteration or by Python's workers.
type readCounter struct{ steps, samples atomic.Int64 }

func (c *readCounter) add(step batch.Step) {
	c.steps.Add(1)
	c.samples.Add(int64(len(step.Samples)))
}

// meanSamples returns how many samples were requested at once, on average.
func (c *readCounter) meanSamples() float64 {
	return float64(c.samples.Load()) / float64(max(1, c.steps.Load()))
}

// stats returns the result of Call.Stats, with times in seconds.
func (s *server) stats() ([]byte, error) {
	all := s.pipeline.Stats()
	if s.rows != nil {
		all = s.rows.Stats()
	}
	pace := s.loader.Pace()
	transforms, computing := s.jobs.Time()
	if transforms > all.Download+all.Decode {
		pace.Computing = float64(computing) / float64(transforms)
	}
	return json.Marshal(map[string]any{
		"download": all.Download.Seconds(), "decode": all.Decode.Seconds(), "gather": all.Gather.Seconds(), "user_code": transforms.Seconds(),
		"opening": all.Wait.Seconds(), "for_images": all.ImageAdvice(),
		"workers": pace.Workers, "prefetch": pace.Prefetch + s.table.MaxAhead, "batch_rows": s.reads.meanSamples(),
		"blocked": pace.Wait, "shortfall": pace.Shortfall, "fetch": pace.Fetch.Seconds(), "computing": pace.Computing,
	})
}
