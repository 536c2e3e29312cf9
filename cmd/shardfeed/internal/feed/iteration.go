package feed

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/loader"
)

// An iteration sends the batches of one or more epochs to Python. It uses credit-based flow control: sending a batch
// costs one credit, which Python returns when it consumes the batch.
type iteration struct {
	id     int64
	credit chan struct{} // holds one token per available credit
	ctx    context.Context
	cancel context.CancelFunc

	// The following fields are used only if a Python sampler chooses the samples (Request.OwnSampler).
	steps   chan []int // sample indices of upcoming steps; Python sends at most Table.Prefetch ahead
	samples []int      // sample indices of a partially received step
	allowed allowedSamples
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

// handleMessage processes a control message from Python, such as one that starts or ends an iteration or frees
// buffers. It ignores malformed messages.
func (s *server) handleMessage(ctx context.Context, m []int64) {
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
		s.running.Go(func() { s.runIteration(it, int(m[2]), int(m[3]), int(m[4])) })
	case m[0] == endMessage && it != nil:
		it.cancel()
		delete(s.iterations, it.id)
	case m[0] == takenMessage && len(m) >= 3:
		s.freeBuffers(m[3:])
		if it != nil {
			it.addCredit(m[2])
		}
	case m[0] == stepMessage && len(m) >= 3 && it != nil:
		it.addSamples(m[3:], m[2] == 0)
	case m[0] == allowedMessage && len(m) >= 3 && it != nil:
		it.allowed.add(m[3:], m[2] == 0)
	}
}

// addCredit allows the iteration to send n more batches to Python.
func (it *iteration) addCredit(n int64) {
	for range min(n, int64(cap(it.credit)-len(it.credit))) {
		it.credit <- struct{}{}
	}
}

// addSamples appends sample indices to the step that is being received from Python. If complete is true, it queues
// the step for reading.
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

// freeBuffers releases the batches that Python has finished using, given the IDs of their shared memory buffers.
func (s *server) freeBuffers(buffers []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, buffer := range buffers {
		if b := s.lentBatches[buffer]; b != nil {
			delete(s.lentBatches, buffer)
			b.Release()
		}
	}
}

// runIteration reads batches and sends them to Python, starting at batch skip of the given epoch and stopping before
// epoch end. It returns early if a read fails or Python cancels the iteration.
func (s *server) runIteration(it *iteration, epoch, skip, end int) {
	plan := s.pipeline.Plan()
	ctx, stop := s.jobs.Watch(it.ctx)
	defer stop()
	var external *skipping.Sampler
	if s.request.OwnSampler {
		plan, external = it, s.askingSampler(it)
	}
	var message []byte
	for b, err := range loader.New(plan, s.fetcher(external), s.loader.Config()).Epochs(ctx, epoch, skip, end) {
		if err != nil {
			s.failIteration(it, s.classifyReadError(ctx, err))
			return
		}
		select {
		case <-it.credit:
		case <-it.ctx.Done():
			return
		}
		message = s.lendBatch(message[:0], it.id, b)
		if s.socket.send(message) != nil {
			return
		}
	}
}

// failIteration cancels the iteration and sends err to Python. It does nothing if the iteration was already canceled.
func (s *server) failIteration(it *iteration, err error) {
	if it.ctx.Err() != nil {
		return
	}
	it.cancel()
	if _, bad := errors.AsType[*batch.SampleError](err); bad && !fault.IsTransient(err) {
		err = fault.Optionf("%w (set or increase Options.SkipBad to skip bad rows)", err)
	}
	text, _ := json.Marshal(s.request.toFailure(err))
	_ = s.socket.send(append(appendInt64s(nil, failureMessage, it.id), text...)) // fails only if Python has exited
}

// fetcher returns the fetch function of a loader. external is the Python sampler that chooses the steps, or nil.
func (s *server) fetcher(external *skipping.Sampler) func(context.Context, batch.Step) (*batch.Batch, error) {
	return func(ctx context.Context, step batch.Step) (*batch.Batch, error) { return s.read(ctx, step, external) }
}

// read reads the batch for step into shared memory. It writes the following metadata after the column data, in the
// spare capacity of b.Slab. All integers are int64.
//
//   - The index of each sample.
//   - If Table.Sources is set, the index of each sample's source dataset.
//   - If Table.Origins is set, the output of appendOrigins, prefixed by its length.
//   - If Table.Dropped is set, the output of encodeDropped, prefixed by its length.
func (s *server) read(ctx context.Context, step batch.Step, external *skipping.Sampler) (b *batch.Batch, err error) {
	if s.request.hasColumns() {
		s.reads.add(step)
		b, _, err = s.pipeline.ReadReplaced(ctx, step, external)
	} else {
		b, err = s.resolveStep(ctx, step, s.arena)
	}
	if err != nil {
		return nil, err
	}
	if err := s.checkEqualRowLengths(b); err != nil {
		b.Release()
		return nil, err
	}
	numbers := 8*len(b.Samples) + 8*len(b.Sources)
	size := len(b.Slab) + numbers
	var origins []byte
	if s.table.Origins {
		size += 8
		room := b.Slab[min(size, cap(b.Slab)):cap(b.Slab)]
		origins = s.appendOrigins(room[:0], b.Origins) // encodes in place if there is enough space
		size += len(origins)
	}
	droppedAt, dropped := size-len(b.Slab), encodeDropped(b.Dropped)
	if s.table.Dropped {
		size += 8 + len(dropped)
	}
	if size > cap(b.Slab) { // bucketing or a Python sampler may produce more than BatchSize samples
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

// encodeDropped encodes the dropped samples as a JSON list of [sample index, error message] pairs. It returns nil if
// dropped is empty.
func encodeDropped(dropped []*batch.SampleError) []byte {
	if len(dropped) == 0 {
		return nil
	}
	var pairs [][2]any
	for _, bad := range dropped {
		pairs = append(pairs, [2]any{bad.Sample, bad.Err.Error()})
	}
	text, _ := json.Marshal(pairs) // marshaling numbers and strings cannot fail
	return text
}

// checkEqualRowLengths returns an error if a variable-length column that Python expects as a dense tensor has rows of
// different lengths in b. Null values, or rows from a different source dataset, can cause this.
func (s *server) checkEqualRowLengths(b *batch.Batch) error {
	for i, f := range b.Layout.Fields() {
		if !f.Ragged() || !s.table.Columns[i].Pad {
			continue
		}
		offsets := b.Layout.At(b.Slab, i).Offsets
		for row, offset := range offsets[1:] {
			if offset-offsets[row] != offsets[1] {
				return missingPadError(f.Name)
			}
		}
	}
	return nil
}

// resolveStep returns a batch that contains only the sample indices of step and the source dataset of each sample. It
// does not read column data.
func (s *server) resolveStep(ctx context.Context, step batch.Step, alloc batch.Allocator) (*batch.Batch, error) {
	step, err := s.pipeline.Resolve(ctx, step)
	if err != nil {
		return nil, err
	}
	sources, err := s.pipeline.Sources(ctx, step)
	if err != nil {
		return nil, err
	}
	b, err := indexOnlyData{alloc: alloc}.Read(ctx, step)
	if err == nil {
		b.Sources = sources
	}
	return b, err
}

// lendBatch retains b until Python frees its shared memory buffer. It appends the following description of b to
// message, and returns the extended slice:
//
//	iteration ID, buffer ID, row count, padding row count, offset of the sample indices, offset of each column…
//
// Offsets are in bytes from the start of the buffer. Each variable-length column then adds two integers: the position
// of its row offsets and its element count or, if the column is padded, 0 and the row length. For a column listed in
// Packing.Keep, the output of appendItemType follows these two. Finally, each column with a Lookup adds 1 if this
// batch contains it as uint8, and otherwise 0.
func (s *server) lendBatch(message []byte, iterationID int64, b *batch.Batch) []byte {
	buffer := int64(s.arena.Number(b.Slab))
	b.Retain()
	s.mu.Lock()
	s.lentBatches[buffer] = b
	s.mu.Unlock()
	message = appendInt64s(message, iterationID, buffer, int64(len(b.Samples)), int64(b.Padded), int64(len(b.Slab)))
	for _, f := range b.Layout.Fields() {
		at, _ := b.Layout.Offset(f.Name)
		message = appendInt64s(message, int64(at))
	}
	for i, f := range b.Layout.Fields() {
		if f.Ragged() && s.table.Columns[i].Pad { // all rows have the same length: see checkEqualRowLengths
			_, items := b.Layout.Offsets(f.Name)
			message = appendInt64s(message, 0, int64(items/max(1, len(b.Samples))))
		} else if f.Ragged() {
			at, items := b.Layout.Offsets(f.Name)
			message = appendInt64s(message, int64(at), int64(items))
			if s.table.Columns[i].Kind == "kept" {
				message = appendItemType(message, f.Item())
			}
		} else if s.table.Columns[i].Pad {
			message = appendInt64s(message, 0, int64(f.Shape[0]))
		}
	}
	for i, f := range b.Layout.Fields() {
		if s.table.Columns[i].Lookup == nil {
			continue
		}
		var isBytes int64
		if f.Type == batch.Uint8 {
			isBytes = 1
		}
		message = appendInt64s(message, isBytes)
	}
	return message
}

// maxItemDims is the maximum number of dimensions of an element in a Packing.Keep column. See keep.Check.
const maxItemDims = 7

// appendItemType appends the data type and shape of item to message. The shape is padded with zeros to maxItemDims
// dimensions.
func appendItemType(message []byte, item batch.Field) []byte {
	var axes [maxItemDims]int64
	for i, n := range item.Shape {
		axes[i] = int64(n)
	}
	return appendInt64s(appendInt64s(message, int64(item.Type)), axes[:]...)
}
