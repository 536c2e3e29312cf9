package feed

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/loader"
)

// stream is a loop over epochs. It sends a batch for each credit.
type stream struct {
	id      int64
	credit  chan struct{}
	ctx     context.Context
	cancel  context.CancelFunc
	steps   chan []int // from Python's sampler, which stays at most Table.Prefetch ahead
	samples []int      // of a step that isn't complete yet
	allowed allowed    // by that sampler
}

// Epoch yields the steps that Python sends, until the stream ends.
func (st *stream) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for index := skip; ; index++ {
			select {
			case samples := <-st.steps:
				if !yield(batch.Step{Epoch: epoch, Index: index, Samples: samples}) {
					return
				}
			case <-st.ctx.Done():
				return
			}
		}
	}
}

// handle carries out a message about a stream.
func (s *server) handle(ctx context.Context, m []int64) {
	if len(m) < 2 {
		return
	}
	switch st := s.streams[m[1]]; {
	case m[0] == startMessage && len(m) == 5:
		st = &stream{id: m[1], credit: make(chan struct{}, s.table.Window), steps: make(chan []int, s.table.Prefetch+1)}
		st.ctx, st.cancel = context.WithCancel(ctx)
		st.allowed.complete = make(chan struct{})
		st.allow(int64(s.table.Window))
		s.streams[st.id] = st
		s.running.Go(func() { s.run(st, int(m[2]), int(m[3]), int(m[4])) })
	case m[0] == endMessage && st != nil:
		st.cancel()
		delete(s.streams, st.id)
	case m[0] == takenMessage && len(m) >= 3:
		s.free(m[3:])
		if st != nil {
			st.allow(m[2])
		}
	case m[0] == stepMessage && len(m) >= 3 && st != nil:
		st.add(m[3:], m[2] == 0)
	case m[0] == allowedMessage && len(m) >= 3 && st != nil:
		st.allowed.add(m[3:], m[2] == 0)
	}
}

// allow adds credit for n batches.
func (st *stream) allow(n int64) {
	for range min(n, int64(cap(st.credit)-len(st.credit))) {
		st.credit <- struct{}{}
	}
}

// add adds samples to the next step.
func (st *stream) add(samples []int64, complete bool) {
	for _, sample := range samples {
		st.samples = append(st.samples, int(sample))
	}
	if complete {
		select {
		case st.steps <- st.samples:
		case <-st.ctx.Done():
		}
		st.samples = nil
	}
}

// free releases the batches in the slots.
func (s *server) free(slots []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, slot := range slots {
		if b := s.given[slot]; b != nil {
			delete(s.given, slot)
			b.Release()
		}
	}
}

// run sends the batches of a stream.
func (s *server) run(st *stream, epoch, skip, end int) {
	plan, cfg := s.pipeline.Plan(), s.pipeline.Prefetch()
	cfg.Prefetch = max(1, cfg.Prefetch-s.table.Window) // the others are on their way to Python
	ctx, stop := s.jobs.Watch(st.ctx)
	defer stop()
	if s.request.OwnSampler {
		plan = st
		ctx = s.askingForAllowed(ctx, st)
	}
	var message []byte
	for b, err := range loader.New(plan, s.read, cfg).Epochs(ctx, epoch, skip, end) {
		if err != nil {
			s.fail(st, s.readingError(ctx, err))
			return
		}
		select {
		case <-st.credit:
		case <-st.ctx.Done():
			return
		}
		if message = s.give(message[:0], st.id, b); s.write(message) != nil {
			return
		}
	}
}

// fail ends a stream with an error, unless Python has ended it.
func (s *server) fail(st *stream, err error) {
	if st.ctx.Err() != nil {
		return
	}
	st.cancel()
	if _, bad := errors.AsType[*batch.SampleError](err); bad && !fault.IsPassing(err) {
		err = fault.Optionf("%w (Options.SkipBad allows some bad rows)", err)
	}
	text, _ := json.Marshal(s.request.failure(err))
	const piece = 8 << 10 // a message has a limit
	for ; len(text) > piece; text = text[piece:] {
		_ = s.write(append(encode(nil, pieceMessage, st.id), text[:piece]...))
	}
	_ = s.write(append(encode(nil, failureMessage, st.id), text...)) // Python has gone if it fails
}

// read reads a batch and puts the numbers of its samples, their sources and their origins behind the columns.
func (s *server) read(ctx context.Context, step batch.Step) (b *batch.Batch, err error) {
	if s.request.hasColumns() {
		b, err = s.pipeline.Read(ctx, step)
	} else {
		b, err = s.resolve(ctx, step, s.arena)
	}
	if err != nil {
		return nil, err
	}
	numbers := 8*len(b.Samples) + 8*len(b.Sources)
	size := len(b.Slab) + numbers
	var origins []byte
	if s.table.Origins {
		size += 8
		room := b.Slab[min(size, cap(b.Slab)):cap(b.Slab)]
		origins = s.appendOrigins(room[:0], b.Origins) // in their place, if they fit
		size += len(origins)
	}
	if size > cap(b.Slab) { // a bucket or a step of Python's sampler has any size
		larger, err := s.arena.Get(size)
		if err != nil {
			b.Release()
			return nil, err
		}
		larger = append(larger[:0], b.Slab...)
		s.arena.Put(b.Slab)
		b.Slab = larger
	}
	to := b.Slab[len(b.Slab):cap(b.Slab)]
	for i, sample := range b.Samples {
		binary.NativeEndian.PutUint64(to[8*i:], uint64(sample))
	}
	for i, source := range b.Sources {
		binary.NativeEndian.PutUint64(to[8*(len(b.Samples)+i):], uint64(source))
	}
	if s.table.Origins {
		binary.NativeEndian.PutUint64(to[numbers:], uint64(len(origins)))
		copy(to[numbers+8:], origins)
	}
	return b, nil
}

// resolve returns the batch of a step without its columns.
func (s *server) resolve(ctx context.Context, step batch.Step, alloc batch.Allocator) (*batch.Batch, error) {
	step, err := s.pipeline.Resolve(ctx, step)
	if err != nil {
		return nil, err
	}
	sources, err := s.pipeline.Sources(ctx, step)
	if err != nil {
		return nil, err
	}
	b, err := noColumns{alloc: alloc}.Read(ctx, step)
	if err == nil {
		b.Sources = sources
	}
	return b, err
}

// give keeps a batch until Python frees its slot, and appends its message.
func (s *server) give(message []byte, stream int64, b *batch.Batch) []byte {
	slot := int64(s.arena.Number(b.Slab))
	b.Retain()
	s.mu.Lock()
	s.given[slot] = b
	s.mu.Unlock()
	message = encode(message, stream, slot, int64(len(b.Samples)), int64(b.Padded), int64(len(b.Slab)))
	for _, f := range b.Layout.Fields() {
		at, _ := b.Layout.Offset(f.Name)
		message = encode(message, int64(at))
	}
	for i, f := range b.Layout.Fields() {
		if f.Ragged() {
			at, items := b.Layout.Offsets(f.Name)
			message = encode(message, int64(at), int64(items))
		} else if s.table.Columns[i].Pad {
			message = encode(message, 0, int64(f.Shape[0]))
		}
	}
	return message
}
