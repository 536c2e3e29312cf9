package mapped

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/shards/internal/cpucache"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Read implements Reader.
func (t *Table) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	return t.readWith(ctx, step, nil)
}

// readWithDecoded implements Read. If decoded is not nil, its columns are included in the returned batch.
func (t *Table) readWith(ctx context.Context, step batch.Step, rest *batch.Batch) (*batch.Batch, error) {
	b, err := t.readMasked(ctx, step, nil, rest)
	if err == nil {
		t.tuner.count(step.Samples)
	}
	return b, err
}

// readBatch reads the samples in step from subtables, or from t's shards if subtables is nil. If decoded is not nil,
// its columns are included in the result. The read is retried if the cached row-major copy is invalid or the limit on
// memory mappings is reached.
func (t *Table) readFrom(ctx context.Context, step batch.Step, subtables *Subtables, rest *batch.Batch) (*batch.Batch, error) {
	b, err := t.readShared(ctx, step, subtables, rest)
	if err == errCopyLost {
		t.tuner.ready.Store(nil)
		b, err = t.readShared(ctx, step, subtables, rest)
	}
	if errors.Is(err, mmap.ErrFull) {
		b, err = t.readAlone(ctx, step, subtables, rest)
	}
	t.trimSpace()
	return b, err
}

// readShared reads a batch while holding the table's read lock, which allows concurrent reads.
func (t *Table) readShared(ctx context.Context, step batch.Step, subtables *Subtables, rest *batch.Batch) (*batch.Batch, error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.read(ctx, step, subtables, rest)
}

// readExclusive takes the table's write lock, unmaps all shards to free memory mappings, and then reads a batch.
func (t *Table) readAlone(ctx context.Context, step batch.Step, subtables *Subtables, rest *batch.Batch) (*batch.Batch, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, ErrClosed
	}
	if err := t.space.Clear(); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	t.wide = true
	defer func() { t.wide = false }()
	return t.read(ctx, step, subtables, rest)
}

// readLocked reads a batch, retrying if a remote mount has reconnected. The caller must hold t.mu.
func (t *Table) read(ctx context.Context, step batch.Step, subtables *Subtables, rest *batch.Batch) (b *batch.Batch, err error) {
	err = ipcfile.Retry(ctx, t.requests, func() error {
		b, err = t.readOnce(ctx, step, subtables, rest)
		return err
	})
	return b, err
}

// readOnce makes a single attempt to read a batch. Memory faults in the mapped files are returned as errors. The
// caller must hold t.mu.
func (t *Table) readOnce(ctx context.Context, step batch.Step, subtables *Subtables, rest *batch.Batch) (b *batch.Batch, err error) {
	if t.closed {
		return nil, ErrClosed
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	r := reader{Table: t, subtables: subtables, alone: t.alone, gather: &t.gather}
	copied := t.tuner.suited(step.Samples)
	if copied != nil {
		r.alone, r.gather = copied.alone, &copied.gather
	}
	// Reading past the end of a truncated file causes a memory fault.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			fault, ok := p.(interface{ Addr() uintptr })
			switch {
			case ok && copied != nil && mmap.Contains(copied.data, fault.Addr()):
				err = errCopyLost
			case ok && r.wasReading(fault.Addr(), step.Samples):
				r.faultedAt = fault.Addr()
				err = r.changed()
			default:
				panic(p)
			}
		}
		if err != nil && b != nil {
			b.Release()
			b = nil
		}
	}()
	began := time.Now()
	if err := t.recheck(ctx, began); err != nil {
		return nil, err
	}
	if err := r.useCopies(ctx, step.Samples); err != nil {
		return nil, err
	}
	if err := r.announce(ctx, step.Samples); err != nil {
		return nil, err
	}
	defer t.noticeFaults(began)
	layout, err := r.layout(step.Samples)
	if err != nil {
		return nil, err
	}
	if rest == nil || t.opts.Whole {
		b, err = batch.New(step, layout, t.opts.Alloc)
	} else {
		b, err = t.newJoined(step, layout, rest)
	}
	if err != nil {
		return nil, err
	}
	err = r.copyRows(ctx, b)
	if err == nil && copied != nil && !copied.intact() {
		err = errCopyLost
	}
	if err != nil || !t.opts.Whole {
		return b, err
	}
	defer b.Release()
	return r.encode(b, rest)
}

// locateFault reports whether the memory fault at addr occurred in a file that r was reading. If r.rowLocation is
// unset, as it is during gatherRows, locateFault searches samples for the faulting row and sets it.
func (r *reader) wasReading(addr uintptr, samples []int) bool {
	if r.record != nil {
		return r.record.file.Contains(addr)
	}
	for _, sample := range samples {
		var at rowLocation
		if r.at(sample, &at) != nil {
			return false
		}
		for i := range r.gather.pieces {
			if mmap.Contains(r.gather.pieces[i].stored(&at), addr) {
				r.rowLocation = at
				return true
			}
		}
	}
	return false
}

// batchReader holds the state for reading a single batch from a Table.
type reader struct {
	*Table
	rowLocation            // the row currently being read, for error messages
	faultedAt   uintptr    // address of the memory fault, if one occurred
	subtables   *Subtables // the subtables to read from, or nil to read Table's shards

	onBucket string     // name of a file that is being read from a mounted bucket, or ""
	reads    []fileRead // media file reads that copyRun has queued for readFiles

	// The result of Table.planCopy, for either the table's shards or its cached row-major copy.
	alone  []int
	gather *gather
}

// rowLocation identifies a table row by its record batch and its position in that record batch.
type rowLocation struct {
	record *record
	before int // global index of the first row of the enclosing subtable, or 0
	row    int // row index within the record batch
}

// rowRun is a sequence of requested samples that are consecutive rows of one record batch, and so can be copied
// together.
type run struct {
	rowLocation // location of the first row
	rows        int
}

// locateSample stores the location of sample in *loc, and maps the sample's file if necessary.
func (r *reader) at(sample int, p *rowLocation) error {
	if uint(sample) >= uint(r.rows) {
		return r.outOfRange(sample)
	}
	t := r.Table
	p.before = 0
	if r.subtables != nil {
		subtable := r.subtables.Of(sample)
		t, p.before = subtable.Table, subtable.First
	}
	p.record = &t.records[t.recordOf(sample-p.before)]
	p.row = sample - p.before - p.record.first
	if r.space == nil {
		return nil
	}
	err := p.record.file.Load()
	if err == nil {
		return nil
	}
	r.rowLocation = *p
	if err == mmap.ErrChanged {
		return r.changed()
	}
	return r.fail(err)
}

func (r *reader) outOfRange(sample int) error {
	return &batch.SampleError{Sample: sample, Err: fmt.Errorf("sample index is out of range: the dataset has %d rows", r.rows)}
}

// findRun sets *next to the longest prefix of samples that consists of consecutive rows in one record batch.
func (r *reader) find(samples []int, next *run) error {
	if err := r.at(samples[0], &next.rowLocation); err != nil {
		return err
	}
	left := next.record.end - next.record.first - next.row
	for next.rows = 1; next.rows < min(left, len(samples)) && samples[next.rows] == samples[0]+next.rows; next.rows++ {
	}
	return nil
}

// batchLayout computes the memory layout of a batch that contains the given samples.
func (r *reader) layout(samples []int) (batch.Layout, error) {
	if last := r.last.Load(); last != nil && last.Rows() == len(samples) {
		return *last, nil
	}
	if !r.ragged {
		l, err := batch.NewLayout(r.fields, len(samples))
		if err == nil {
			r.last.Store(&l)
		}
		return l, err
	}
	fields := r.fields
	items := make([]int, 0, 8) // a constant capacity keeps the slice on the stack
	for i, f := range r.fields {
		if !f.Ragged() {
			continue
		}
		r.prefetchOffsets(samples, i)
		total, longest := int64(0), 0
		for k, n := 0, (run{}); k < len(samples); k += n.rows {
			if err := r.find(samples[k:], &n); err != nil {
				return batch.Layout{}, err
			}
			r.rowLocation = n.rowLocation
			for row := n.row; row < n.row+n.rows; row++ {
				r.row = row
				begin, end, ok := n.record.values[i].Row(row)
				if !ok {
					return batch.Layout{}, r.malformed(i, &n.record.values[i])
				}
				end = min(end, begin+r.lists[i].Most)
				if begin == end {
					total += int64(len(r.fillText(i, &n.record.values[i], row)))
				}
				longest = max(longest, end-begin)
				total = min(total+int64(end-begin), math.MaxInt32+1) // cap at a value that NewLayout rejects
			}
		}
		if r.lists[i].Pad != nil {
			fields = slices.Clone(fields) // do not modify r.fields
			fields[i].Shape = append([]int{padding.Length(longest, r.lists[i].Multiple)}, f.Shape[1:]...)
		} else {
			items = append(items, int(total))
		}
	}
	return batch.NewLayout(fields, len(samples), items...)
}

const (
	// runsAhead is how many runs are prefetched before they are copied. In a shuffled
	// order each run is a cache miss.
	runsAhead = 8
	// The CPU prefetches large rows automatically, but only up to the end of a page. For rows of at least largeRow
	// bytes, only one cache line per page is prefetched explicitly.
	largeRow = 1024
	page     = 4096
	// A batch column of at least hugeColumn bytes would be evicted from the CPU caches before it is used. Bypassing
	// the caches reduces the copy time by a third.
	hugeColumn = 4 << 20
)

// target is a batch column that is being filled.
type target struct {
	batch.Column
	items int // number of list items copied so far, for a variable-length column
}

// scratch holds temporary buffers that are pooled and reused across batch reads.
type scratch struct {
	targets []target
	few     [8]target // initial backing array for targets, to avoid an allocation

	// The remaining fields are used by gatherRows.
	sources [2]sourceRows     // the group of rows being copied, and the next group
	files   []rowLocation     // a row from each file that was read, for truncation checks
	seen    [seenFiles]uint32 // IDs of recently seen files, to avoid duplicates in files
	rows    []uint64          // aligned storage for converted rows
}

var scratches = sync.Pool{New: func() any {
	s := new(scratch)
	s.targets = s.few[:0]
	return s
}}

// release returns s to the pool. It first clears the references to the batch and the shards, whose memory may be
// freed.
func (s *scratch) free() {
	clear(s.targets)
	clear(s.files)
	for i := range s.sources {
		s.sources[i].free()
	}
	scratches.Put(s)
}

// copyRows copies the rows listed in b.Samples from the table into b.
func (r *reader) copyRows(ctx context.Context, b *batch.Batch) error {
	s := scratches.Get().(*scratch)
	defer s.free()
	s.targets = s.targets[:0]
	all := len(b.Layout.Fields())
	for i := range all {
		if all == len(r.fields) || !r.inRest[i] {
			s.targets = append(s.targets, target{Column: b.Layout.At(b.Slab, i)})
		}
	}
	targets := s.targets
	if len(r.gather.pieces) > 0 {
		if err := r.gatherRows(s, b.Samples); err != nil || len(r.alone) == 0 {
			return err
		}
	}
	var queue [runsAhead]run
	for i, next, done := 0, 0, 0; done < len(b.Samples); i = (i + 1) % runsAhead {
		n := &queue[i]
		if n.rows > 0 {
			if err := r.enter(n.rowLocation); err != nil {
				return err
			}
			if err := r.copyRun(targets, done, n); err != nil {
				return err
			}
			done += n.rows
			n.rows = 0
		}
		if next < len(b.Samples) {
			if err := r.find(b.Samples[next:], n); err != nil {
				return err
			}
			next += n.rows
			r.prefetch(n)
		}
	}
	if err := r.enter(rowLocation{}); err != nil {
		return err
	}
	for i, t := range targets {
		if t.Offsets == nil {
			continue
		}
		t.Offsets[0] = 0
		if t.items*r.sizes[i] != len(t.Data) {
			return r.changed() // the rows have shrunk since batchLayout measured them
		}
	}
	if r.reads != nil {
		return r.readFiles(ctx, r.reads)
	}
	return nil
}

// advanceTo makes next the current row. Pass the zero location after the last row. When it moves away from a file,
// advanceTo returns an error if that file has been truncated or modified.
func (r *reader) enter(next rowLocation) error {
	leavesRecord := r.record != nil && r.record != next.record
	leavesFile := leavesRecord && (next.record == nil || r.record.file != next.record.file)
	if leavesFile {
		if err := r.leave(r.rowLocation); err != nil {
			return err
		}
	}
	r.rowLocation = next
	return nil
}

// checkFileIntact returns an error if the file that contains the row at loc has been truncated or modified. It
// returns nil for the zero location.
func (r *reader) leave(last rowLocation) error {
	r.rowLocation = last // the check itself may fault
	if last.record == nil || last.record.file.Intact() && last.record.file.CheckOriginal() == nil {
		return nil
	}
	return r.changed()
}

// prefetchRun starts loading the rows in run into the CPU caches.
func (r *reader) prefetch(n *run) {
	for _, i := range r.alone {
		size := r.sizes[i]
		begin, end := n.row, n.row+n.rows
		if r.ragged && r.fields[i].Ragged() {
			before := r.rowLocation
			r.rowLocation = n.rowLocation // reading the offsets may fault
			var ok bool
			begin, end, ok = n.record.values[i].Row(n.row)
			r.rowLocation = before
			if !ok {
				continue // copyRun returns the error
			}
			end = min(end, begin+r.lists[i].Most)
		}
		rows := n.record.values[i].Stored(begin, end, size)
		if len(rows) < largeRow {
			cpucache.Prefetch(rows)
			continue
		}
		for at := 0; at < len(rows); at += page {
			cpucache.Prefetch(rows[at : at+1])
		}
		cpucache.Prefetch(rows[len(rows)-1:])
	}
}

// copyRun copies the rows in run to the batch columns in targets, starting at batch row k. It only handles the
// columns in r.directColumns.
func (r *reader) copyRun(targets []target, k int, n *run) error {
	for _, i := range r.alone {
		size, t, values := r.sizes[i], &targets[i], &n.record.values[i]
		if !r.fields[i].Ragged() {
			dst := t.Data[k*size : (k+n.rows)*size]
			if values.Converted != nil {
				values.Copy(dst, n.row, n.row+n.rows, size)
				continue
			}
			src := values.Data[n.row*size : (n.row+n.rows)*size]
			if len(t.Data) >= hugeColumn && size >= largeRow {
				cpucache.CopyUncached(dst, src)
			} else {
				copy(dst, src)
			}
			continue
		}
		for row := range n.rows {
			r.row = n.row + row
			begin, end, ok := values.Row(n.row + row)
			if !ok {
				return r.malformed(i, values)
			}
			end = min(end, begin+r.lists[i].Most)
			dst := t.Data[t.items*size:]
			if t.Offsets == nil { // the column is padded
				width := len(t.Data) / t.Rows
				dst = t.Data[(k+row)*width : (k+row+1)*width]
			}
			rowBytes := (end - begin) * size
			if rowBytes > len(dst) {
				return r.changed() // the rows have grown since batchLayout measured them
			}
			if values.InFolder() {
				if rowBytes > 0 {
					r.reads = append(r.reads, fileRead{folder: r.record.file.Folder(), number: begin, to: dst[:rowBytes], sample: r.before + r.record.first + r.row})
				}
			} else if values.Converted != nil {
				values.Copy(dst, begin, end, size)
			} else {
				copy(dst, values.Data[begin*size:end*size])
			}
			if t.Offsets == nil {
				repeat(dst[rowBytes:], r.lists[i].Pad)
				continue
			}
			t.items += end - begin
			if begin == end {
				t.items += copy(dst, r.fillText(i, values, r.row))
			}
			t.Offsets[k+row+1] = int32(t.items)
		}
	}
	return nil
}

// fileChangedError returns the error to report when the current row's file was modified after Open, or its storage
// has failed.
func (r *reader) changed() error {
	if err := r.record.file.CheckOriginal(); err != nil {
		return &batch.SampleError{Sample: r.before + r.record.first + r.row, Err: err}
	}
	return r.fail(fmt.Errorf("row %d: %w", r.row, r.record.file.WhyUnreadable(r.faultedAt)))
}

// invalidOffsetsError returns the error to report when the current row has invalid list offsets in the given column.
func (r *reader) malformed(column int, values *ipcfile.Values) error {
	return r.fail(fmt.Errorf("column %q: %w", r.fields[column].Name, values.RowErr(r.row)))
}

func (r *reader) fail(err error) error {
	return &batch.SampleError{Sample: r.before + r.record.first + r.row, Err: r.record.file.BatchErr(r.record.batch, err)}
}

// fillRepeated fills data with repeated copies of value.
func repeat(data, value []byte) {
	for n := copy(data, value); n < len(data); n *= 2 {
		copy(data[n:], data[:n])
	}
}

// prefetchOffsets starts loading the list offsets of a variable-length column into the CPU cache, for up to 512
// samples, so that the cache misses overlap.
func (r *reader) prefetchOffsets(samples []int, column int) {
	for k, n := 0, (run{}); k < min(len(samples), 512) && r.find(samples[k:], &n) == nil; k += n.rows {
		cpucache.Prefetch(n.record.values[column].Offset(n.row))
	}
}
