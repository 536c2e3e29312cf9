package feed

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/loader"
)

// An iteration sends the batches of one or more epochs, one for each credit.
type iteration struct {
	id     int64
	credit chan struct{} // has an element for each credit
	ctx    context.Context
	cancel context.CancelFunc

	// These are for Request.OwnSampler.
	steps   chan []int // Python sends at most Table.Prefetch steps ahead
	samples []int      // of a step whose last message hasn't come yet
	allowed allowed
}

// Epoch yields the steps that Python sends, until the iteration ends.
func (it *iteration) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for index := skip; ; index++ {
			select {
			case samples := <-it.steps:
				if !yield(batch.Step{Epoch: epoch, Index: index, Samples: samples}) {
					return
				}
			case <-it.ctx.Done():
				return
			}
		}
	}
}

// handle carries out a message about an iteration.
func (s *server) handle(ctx context.Context, m []int64) {
	if len(m) < 2 {
		return
	}
	switch it := s.iterations[m[1]]; {
	case m[0] == startMessage && len(m) == 5:
		it = &iteration{id: m[1], credit: make(chan struct{}, s.table.MaxAhead), steps: make(chan []int, s.table.Prefetch+1)}
		it.ctx, it.cancel = context.WithCancel(ctx)
		it.allowed.complete = make(chan struct{})
		it.addCredit(int64(s.table.MaxAhead))
		s.iterations[it.id] = it
		s.running.Go(func() { s.run(it, int(m[2]), int(m[3]), int(m[4])) })
	case m[0] == endMessage && it != nil:
		it.cancel()
		delete(s.iterations, it.id)
	case m[0] == takenMessage && len(m) >= 3:
		s.free(m[3:])
		if it != nil {
			it.addCredit(m[2])
		}
	case m[0] == stepMessage && len(m) >= 3 && it != nil:
		it.addSamples(m[3:], m[2] == 0)
	case m[0] == allowedMessage && len(m) >= 3 && it != nil:
		it.allowed.add(m[3:], m[2] == 0)
	}
}

// addCredit allows n more batches.
func (it *iteration) addCredit(n int64) {
	for range min(n, int64(cap(it.credit)-len(it.credit))) {
		it.credit <- struct{}{}
	}
}

// addSamples adds samples to the next step, and queues the step if it is complete.
func (it *iteration) addSamples(samples []int64, complete bool) {
	for _, sample := range samples {
		it.samples = append(it.samples, int(sample))
	}
	if complete {
		select {
		case it.steps <- it.samples:
		case <-it.ctx.Done():
		}
		it.samples = nil
	}
}

// free releases the batches in buffers that were lent to Python.
func (s *server) free(buffers []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, buffer := range buffers {
		if b := s.lent[buffer]; b != nil {
			delete(s.lent, buffer)
			b.Release()
		}
	}
}

// run sends the batches of an iteration, until they end, a read fails, or Python ends it.
func (s *server) run(it *iteration, epoch, skip, end int) {
	plan := s.pipeline.Plan()
	ctx, stop := s.jobs.Watch(it.ctx)
	defer stop()
	if s.request.OwnSampler {
		plan = it
		ctx = s.askingForAllowed(ctx, it)
	}
	var message []byte
	for b, err := range loader.New(plan, s.read, s.loader.Config()).Epochs(ctx, epoch, skip, end) {
		if err != nil {
			s.fail(it, s.readingError(ctx, err))
			return
		}
		select {
		case <-it.credit:
		case <-it.ctx.Done():
			return
		}
		if message = s.lend(message[:0], it.id, b); s.socket.send(message) != nil {
			return
		}
	}
}

// fail ends an iteration, and sends the error. It does nothing if Python has ended the iteration.
func (s *server) fail(it *iteration, err error) {
	if it.ctx.Err() != nil {
		return
	}
	it.cancel()
	if _, bad := errors.AsType[*batch.SampleError](err); bad && !fault.IsPassing(err) {
		err = fault.Optionf("%w (set or increase Options.SkipBad to skip bad rows)", err)
	}
	text, _ := json.Marshal(s.request.failure(err))
	_ = s.socket.send(append(encode(nil, failureMessage, it.id), text...)) // Python has gone if it fails
}

// read reads the batch of a step into a buffer. After the columns, in the capacity of the slab, it writes:
//
//	the number of each sample, as int64
//	the source of each sample, as int64, if Table.Sources is set
//	the size of the origins, as int64, and the origins, if Table.Origins is set: see appendOrigins
//	the size of the dropped samples, as int64, and those samples, if Table.Dropped is set: see encodeDropped
func (s *server) read(ctx context.Context, step batch.Step) (b *batch.Batch, err error) {
	if s.request.hasColumns() {
		s.reads.add(step)
		b, err = s.pipeline.Read(ctx, step)
	} else {
		b, err = s.resolve(ctx, step, s.arena)
	}
	if err != nil {
		return nil, err
	}
	if err := s.checkOneLength(b); err != nil {
		b.Release()
		return nil, err
	}
	numbers := 8*len(b.Samples) + 8*len(b.Sources)
	size := len(b.Slab) + numbers
	var origins []byte
	if s.table.Origins {
		size += 8
		room := b.Slab[min(size, cap(b.Slab)):cap(b.Slab)]
		origins = s.appendOrigins(room[:0], b.Origins) // directly into the buffer, if they fit
		size += len(origins)
	}
	droppedAt, dropped := size-len(b.Slab), encodeDropped(b.Dropped)
	if s.table.Dropped {
		size += 8 + len(dropped)
	}
	if size > cap(b.Slab) { // a bucket or a step of Python's sampler may have more samples than BatchSize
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
	if s.table.Dropped {
		binary.NativeEndian.PutUint64(to[droppedAt:], uint64(len(dropped)))
		copy(to[droppedAt+8:], dropped)
	}
	return b, nil
}

// encodeDropped returns a JSON list of pairs, each with a sample and its error. It returns nil if there are none.
func encodeDropped(dropped []*batch.SampleError) []byte {
	if len(dropped) == 0 {
		return nil
	}
	var pairs [][2]any
	for _, bad := range dropped {
		pairs = append(pairs, [2]any{bad.Sample, bad.Err.Error()})
	}
	text, _ := json.Marshal(pairs) // numbers and strings can't fail
	return text
}

// checkOneLength fails unless the ragged columns that Python gets as tensors have rows of one length.
// Nulls and other sources may have another.
func (s *server) checkOneLength(b *batch.Batch) error {
	for i, f := range b.Layout.Fields() {
		if !f.Ragged() || !s.table.Columns[i].Pad {
			continue
		}
		offsets := b.Layout.At(b.Slab, i).Offsets
		for row, offset := range offsets[1:] {
			if offset-offsets[row] != offsets[1] {
				return needsPad(f.Name)
			}
		}
	}
	return nil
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

// lend keeps a batch until Python frees its buffer, and appends the batch's message:
//
//	iteration, buffer, rows, padding rows, offset of the sample numbers, offset of each column…
//
// Offsets count bytes from the start of the buffer. Two more numbers follow for each column that is ragged in
// the data: the offset of its row offsets, and its number of items. If the batch pads that column, they are
// 0 and the length of its rows. A column of the kind "kept" has the numbers of appendItem after these two.
func (s *server) lend(message []byte, id int64, b *batch.Batch) []byte {
	buffer := int64(s.arena.Number(b.Slab))
	b.Retain()
	s.mu.Lock()
	s.lent[buffer] = b
	s.mu.Unlock()
	message = encode(message, id, buffer, int64(len(b.Samples)), int64(b.Padded), int64(len(b.Slab)))
	for _, f := range b.Layout.Fields() {
		at, _ := b.Layout.Offset(f.Name)
		message = encode(message, int64(at))
	}
	for i, f := range b.Layout.Fields() {
		if f.Ragged() && s.table.Columns[i].Pad { // see checkOneLength
			_, items := b.Layout.Offsets(f.Name)
			message = encode(message, 0, int64(items/max(1, len(b.Samples))))
		} else if f.Ragged() {
			at, items := b.Layout.Offsets(f.Name)
			message = encode(message, int64(at), int64(items))
			if s.table.Columns[i].Kind == "kept" {
				message = appendItem(message, f.Item())
			}
		} else if s.table.Columns[i].Pad {
			message = encode(message, 0, int64(f.Shape[0]))
		}
	}
	return message
}

// itemAxes is the most axes that the item of a kept column can have: see keep.Check.
const itemAxes = 7

// appendItem appends the type of an item, and the length of each axis. Zeros fill them up to itemAxes.
func appendItem(message []byte, item batch.Field) []byte {
	var axes [itemAxes]int64
	for i, n := range item.Shape {
		axes[i] = int64(n)
	}
	return encode(encode(message, int64(item.Type)), axes[:]...)
}
