package feed

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/jobs"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// buildStream returns the streaming dataset that r describes. Its transform, if any, runs in Python.
func (s *server) buildStream(r Request, cfg engine.Config, packing engine.Packing) engine.Dataset {
	st := r.Stream
	streaming := engine.Streaming{Options: cfg.Options, Name: st.Name, Length: st.Length, Lanes: st.Lanes, Window: st.Window}
	if s.request.OnlyListing {
		streaming.Options.Skipped = func(error) {}
		// Fill may name a column that the transform creates for packing
		streaming.Options.LooseFill = cfg.LooseFill || st.Transform >= 0
	}
	if st.Transform >= 0 {
		t := &jobs.Transform{Queue: &s.jobs, Index: st.Transform, Name: st.Name, Packing: packing, Origins: s.request.Origins}
		t.Config = engine.Config{Options: cfg.Options, Images: cfg.Images, Seed: s.request.Seed}
		t.Config.Warn = s.request.Warn
		t.Keep = s.request.Keep
		streaming.Transform = t.Run
		streaming.Foreign = true
	}
	return engine.Stream(r.Path, streaming)
}

// installExceptionWarnings wraps opts.Skipped so that Python gets a warning whenever a row is skipped because its
// transform raised an exception. Other skipped rows are passed to the original hook, unless they have already caused
// a warning.
func (s *server) installExceptionWarnings(opts *storage.Options) {
	skipped := opts.Skipped
	opts.Skipped = func(err error) {
		if raised, ok := errors.AsType[*jobs.Exception](err); ok {
			s.warnings.add("skipping a row in " + raised.Error())
		} else if skipped != nil && !errors.Is(err, fault.ErrWarned) {
			skipped(err)
		}
	}
}

// muteStallsDuringTransform wraps opts.Stalled to suppress progress output while the main Python process is running a
// transform. The transform may be paused in a debugger, and the output would overwrite the prompt.
func (s *server) muteStallsDuringTransform(opts *storage.Options) {
	stalled := opts.Stalled
	opts.Stalled = func(p storage.Progress, over bool) {
		if stalled != nil && (over || !s.jobs.IsMainProcessBusy()) {
			stalled(p, over)
		}
	}
}

// describeStreams handles Call.Describe. It runs the stream transforms on a few rows to discover their output
// columns, and returns the updated Table as JSON.
func (s *server) describeStreams(ctx context.Context) ([]byte, error) {
	ctx, stop := s.jobs.Watch(ctx)
	defer stop()
	if err := s.pipeline.Describe(ctx); err != nil {
		return nil, s.classifyReadError(ctx, err)
	}
	s.describeMu.Lock()
	defer s.describeMu.Unlock()
	if !s.isDescribed {
		if s.rows != nil {
			if err := s.rows.Prepare(); err != nil {
				return nil, invalidRequest{err}
			}
		}
		if err := s.setColumns(); err != nil {
			return nil, invalidRequest{err}
		}
		s.isDescribed = true
	}
	return json.Marshal(s.table)
}

// classifyReadError returns the error to send to Python for a failed read. A stream detects invalid options and
// transforms only while reading, so those errors are wrapped in invalidRequest, as they would be when opening a
// dataset. ctx must come from jobs.Queue.Watch.
func (s *server) classifyReadError(ctx context.Context, err error) error {
	err = jobs.Cause(ctx, err)
	if _, bad := errors.AsType[*batch.SampleError](err); !bad && s.table.Streams && fault.KindOf(err) == fault.BadOption {
		return invalidRequest{err}
	}
	return err
}

// serveJobs registers the Python worker connected to c, and sends it transform jobs until the socket is closed.
func (s *server) serveJobs(ctx context.Context, c callConn, workerID int) {
	_ = c.socket.SetWriteBuffer(1 << 20) // large enough to send a job in one system call
	serve := s.jobs.Register(ctx, workerID, c.socket, func(job ...[]byte) { c.send(resultAnswer, job...) })
	s.respond(c, []byte("null"), nil)
	serve()
}
