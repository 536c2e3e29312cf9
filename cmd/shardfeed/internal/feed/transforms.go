package feed

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/jobs"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// streamedData returns the Stream of a request, whose transform runs in Python.
func (s *server) streamedData(r Request, cfg pipeline.Config, packing pipeline.Packing) pipeline.Dataset {
	st := r.Stream
	streaming := pipeline.Streaming{Options: cfg.Options, Name: st.Name, Length: st.Length, Lanes: st.Lanes, Window: st.Window}
	if s.request.OnlyListing {
		streaming.Options.Skipped = func(error) {}
		streaming.Options.LooseFill = cfg.LooseFill || st.Transform >= 0 // Fill may name a column that the transform makes for packing
	}
	if st.Transform >= 0 {
		t := &jobs.Transform{Queue: &s.jobs, Index: st.Transform, Name: st.Name, Packing: packing, Origins: s.request.Origins}
		t.Config = pipeline.Config{Options: cfg.Options, Images: cfg.Images, Seed: s.request.Seed}
		t.Config.Warn = s.request.Warn
		t.Keep = s.request.Keep
		streaming.Transform = t.Run
		streaming.Foreign = true
	}
	return pipeline.Stream(r.Path, streaming)
}

// warnOfExceptions changes the hooks of opts, so that Python warns of each row whose transform has
// raised an exception. Other skipped rows are printed as before, unless they have had a warning.
func (s *server) warnOfExceptions(opts *shards.Options) {
	skipped := opts.Skipped
	opts.Skipped = func(err error) {
		if raised, ok := errors.AsType[*jobs.Exception](err); ok {
			s.warnings.add("skipping a row in " + raised.Error())
		} else if skipped != nil && !errors.Is(err, fault.ErrWarned) {
			skipped(err)
		}
	}
}

// hideStallsInLoop wraps opts.Stalled, so that no progress is shown while the loop's process runs a transform.
// That may be in a debugger, whose prompt is on the same line.
func (s *server) hideStallsInLoop(opts *shards.Options) {
	stalled := opts.Stalled
	opts.Stalled = func(p shards.Progress, over bool) {
		if stalled != nil && (over || !s.jobs.RunsInLoop()) {
			stalled(p, over)
		}
	}
}

// describe returns the result of Call.Describe.
func (s *server) describe(ctx context.Context) ([]byte, error) {
	ctx, stop := s.jobs.Watch(ctx)
	defer stop()
	if err := s.pipeline.Describe(jobs.AsTrial(ctx)); err != nil {
		return nil, s.readingError(ctx, err)
	}
	s.describing.Lock()
	defer s.describing.Unlock()
	if !s.described {
		if s.rows != nil {
			if err := s.rows.Prepare(); err != nil {
				return nil, invalidRequest{err}
			}
		}
		if err := s.setColumns(); err != nil {
			return nil, invalidRequest{err}
		}
		s.described = true
	}
	return json.Marshal(s.table)
}

// readingError returns the error that Python should get for a failed read. ctx must come from
// jobs.Queue.Watch. A stream notices a wrong option or transform only while it reads, so such an error
// becomes an invalidRequest, as it would if the opening had found it.
func (s *server) readingError(ctx context.Context, err error) error {
	err = jobs.Cause(ctx, err)
	if _, bad := errors.AsType[*batch.SampleError](err); !bad && s.table.Streams && fault.KindOf(err) == fault.BadOption {
		return invalidRequest{err}
	}
	return err
}

// serveJobs answers Call.Enlist, and gives jobs to the socket until it is closed.
func (s *server) serveJobs(ctx context.Context, c caller, number int) {
	_ = c.socket.SetWriteBuffer(1 << 20) // a job then needs one system call
	serve := s.jobs.Enlist(ctx, number, c.socket, func(job ...[]byte) { c.send(resultAnswer, job...) })
	s.answer(c, []byte("null"), nil)
	serve()
}
