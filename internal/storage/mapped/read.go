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
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/internal/storage/format/cpucache"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Read implements Reader.
func (t *Table) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	return t.readWithDecoded(ctx, step, nil)
}

// readWithDecoded implements Read. If decoded is not nil, its columns are included in the returned batch.
func (t *Table) readWithDecoded(ctx context.Context, step batch.Step, decoded *batch.Batch) (*batch.Batch, error) {
	b, err := t.readMasked(ctx, step, nil, decoded)
	if err == nil {
		t.tuner.recordRead(step.Samples)
	}
	return b, err
}

// readBatch reads the samples in step from subtables, or from t's shards if subtables is nil. If decoded is not nil,
// its columns are included in the result. The read is retried if the cached row-major copy is invalid or the limit on
// memory mappings is reached.
func (t *Table) readBatch(ctx context.Context, step batch.Step, subtables *Subtables, decoded *batch.Batch) (*batch.Batch, error) {
	b, err := t.readShared(ctx, step, subtables, decoded)
	if err == errInvalidCopy {
		t.tuner.activeCopy.Store(nil)
		b, err = t.readShared(ctx, step, subtables, decoded)
	}
	if errors.Is(err, mmap.ErrFull) {
		b, err = t.readExclusive(ctx, step, subtables, decoded)
	}
	t.trimMappings()
	return b, err
}

// readShared reads a batch while holding the table's read lock, which allows concurrent reads.
func (t *Table) readShared(ctx context.Context, step batch.Step, subtables *Subtables, decoded *batch.Batch) (*batch.Batch, error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.readLocked(ctx, step, subtables, decoded)
}

// readExclusive takes the table's write lock, unmaps all shards to free memory mappings, and then reads a batch.
func (t *Table) readExclusive(ctx context.Context, step batch.Step, subtables *Subtables, decoded *batch.Batch) (*batch.Batch, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, ErrClosed
	}
	if err := t.space.Clear(); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	t.isExclusive = true
	defer func() { t.isExclusive = false }()
	return t.readLocked(ctx, step, subtables, decoded)
}

// readLocked reads a batch, retrying if a remote mount has reconnected. The caller must hold t.mu.
func (t *Table) readLocked(ctx context.Context, step batch.Step, subtables *Subtables, decoded *batch.Batch) (b *batch.Batch, err error) {
	err = ipcfile.Retry(ctx, t.requests, func() error {
		b, err = t.readOnce(ctx, step, subtables, decoded)
		return err
	})
	return b, err
}

// readOnce makes a single attempt to read a batch. Memory faults in the mapped files are returned as errors. The
// caller must hold t.mu.
func (t *Table) readOnce(ctx context.Context, step batch.Step, subtables *Subtables, decoded *batch.Batch) (b *batch.Batch, err error) {
	if t.closed {
		return nil, ErrClosed
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	r := batchReader{Table: t, subtables: subtables, directColumns: t.directColumns, gather: &t.gather}
	rowMajor := t.tuner.copyForRead(step.Samples)
	if rowMajor != nil {
		r.directColumns, r.gather = rowMajor.directColumns, &rowMajor.gather
	}
	// Reading past the end of a truncated file causes a memory fault.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			fault, ok := p.(interface{ Addr() uintptr })
			switch {
			case ok && rowMajor != nil && mmap.Contains(rowMajor.data, fault.Addr()):
				err = errInvalidCopy
			case ok && r.locateFault(fault.Addr(), step.Samples):
				r.faultAddr = fault.Addr()
				err = r.fileChangedError()
			default:
				panic(p)
			}
		}
		if err != nil && b != nil {
			b.Release()
			b = nil
		}
	}()
	start := time.Now()
	if err := t.checkForChanges(ctx, start); err != nil {
		return nil, err
	}
	if err := r.ensureLocalCopies(ctx, step.Samples); err != nil {
		return nil, err
	}
	if err := r.prefetchPages(ctx, step.Samples); err != nil {
		return nil, err
	}
	defer t.detectPageFaults(start)
	layout, err := r.batchLayout(step.Samples)
	if err != nil {
		return nil, err
	}
	if decoded == nil || t.opts.Whole {
		b, err = batch.New(step, layout, t.opts.Alloc)
	} else {
		b, err = t.newJoinedBatch(step, layout, decoded)
	}
	if err != nil {
		return nil, err
	}
	err = r.copyRows(ctx, b)
	if err == nil && rowMajor != nil && !rowMajor.isIntact() {
		err = errInvalidCopy
	}
	if err != nil || !t.opts.Whole {
		return b, err
	}
	defer b.Release()
	return r.encodeWhole(b, decoded)
}

// locateFault reports whether the memory fault at addr occurred in a file that r was reading. If r.rowLocation is
// unset, as it is during gatherRows, locateFault searches samples for the faulting row and sets it.
func (r *batchReader) locateFault(addr uintptr, samples []int) bool {
	if r.record != nil {
		return r.record.file.Contains(addr)
	}
	for _, sample := range samples {
		var at rowLocation
		if r.locateSample(sample, &at) != nil {
			return false
		}
		for i := range r.gather.segments {
			if mmap.Contains(r.gather.segments[i].storedBytes(&at), addr) {
				r.rowLocation = at
				return true
			}
		}
	}
	return false
}

// batchReader holds the state for reading a single batch from a Table.
type batchReader struct {
	*Table
	rowLocation            // the row currently being read, for error messages
	faultAddr   uintptr    // address of the memory fault, if one occurred
	subtables   *Subtables // the subtables to read from, or nil to read Table's shards

	bucketPath   string     // name of a file that is being read from a mounted bucket, or ""
	pendingReads []fileRead // media file reads that copyRun has queued for readFiles

	// The result of Table.planCopy, for either the table's shards or its cached row-major copy.
	directColumns []int
	gather        *gatherPlan
}

// rowLocation identifies a table row by its record batch and its position in that record batch.
type rowLocation struct {
	record        *record
	subtableStart int // global index of the first row of the enclosing subtable, or 0
	row           int // row index within the record batch
}

// rowRun is a sequence of requested samples that are consecutive rows of one record batch, and so can be copied
// together.
type rowRun struct {
	rowLocation // location of the first row
	rows        int
}

// locateSample stores the location of sample in *loc, and maps the sample's file if necessary.
func (r *batchReader) locateSample(sample int, loc *rowLocation) error {
	if uint(sample) >= uint(r.rows) {
		return r.outOfRangeError(sample)
	}
	t := r.Table
	loc.subtableStart = 0
	if r.subtables != nil {
		subtable := r.subtables.ForRow(sample)
		t, loc.subtableStart = subtable.Table, subtable.First
	}
	loc.record = &t.records[t.findRecord(sample-loc.subtableStart)]
	loc.row = sample - loc.subtableStart - loc.record.first
	if r.space == nil {
		return nil
	}
	err := loc.record.file.Load()
	if err == nil {
		return nil
	}
	r.rowLocation = *loc
	if err == mmap.ErrChanged {
		return r.fileChangedError()
	}
	return r.sampleError(err)
}

func (r *batchReader) outOfRangeError(sample int) error {
	return &batch.SampleError{Sample: sample, Err: fmt.Errorf("sample index is out of range: the dataset has %d rows", r.rows)}
}

// findRun sets *next to the longest prefix of samples that consists of consecutive rows in one record batch.
func (r *batchReader) findRun(samples []int, next *rowRun) error {
	if err := r.locateSample(samples[0], &next.rowLocation); err != nil {
		return err
	}
	left := next.record.end - next.record.first - next.row
	for next.rows = 1; next.rows < min(left, len(samples)) && samples[next.rows] == samples[0]+next.rows; next.rows++ {
	}
	return nil
}

// batchLayout computes the memory layout of a batch that contains the given samples.
func (r *batchReader) batchLayout(samples []int) (batch.Layout, error) {
	if last := r.lastLayout.Load(); last != nil && last.Rows() == len(samples) {
		return *last, nil
	}
	if !r.hasRagged {
		l, err := batch.NewLayout(r.fields, len(samples))
		if err == nil {
			r.lastLayout.Store(&l)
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
		for k, run := 0, (rowRun{}); k < len(samples); k += run.rows {
			if err := r.findRun(samples[k:], &run); err != nil {
				return batch.Layout{}, err
			}
			r.rowLocation = run.rowLocation
			for row := run.row; row < run.row+run.rows; row++ {
				r.row = row
				begin, end, ok := run.record.values[i].Row(row)
				if !ok {
					return batch.Layout{}, r.invalidOffsetsError(i, &run.record.values[i])
				}
				end = min(end, begin+r.lists[i].Limit())
				if begin == end {
					total += int64(len(r.fillText(i, &run.record.values[i], row)))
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
	pageSize = 4096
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
	targets       []target
	inlineTargets [8]target // initial backing array for targets, to avoid an allocation

	// The remaining fields are used by gatherRows.
	sources [2]sourceRows     // the group of rows being copied, and the next group
	files   []rowLocation     // a row from each file that was read, for truncation checks
	seen    [seenFiles]uint32 // IDs of recently seen files, to avoid duplicates in files
	rows    []uint64          // aligned storage for converted rows
}

var scratchPool = sync.Pool{New: func() any {
	s := new(scratch)
	s.targets = s.inlineTargets[:0]
	return s
}}

// release returns s to the pool. It first clears the references to the batch and the shards, whose memory may be
// freed.
func (s *scratch) release() {
	clear(s.targets)
	clear(s.files)
	for i := range s.sources {
		s.sources[i].clearPointers()
	}
	scratchPool.Put(s)
}

// copyRows copies the rows listed in b.Samples from the table into b.
func (r *batchReader) copyRows(ctx context.Context, b *batch.Batch) error {
	s := scratchPool.Get().(*scratch)
	defer s.release()
	s.targets = s.targets[:0]
	numColumns := len(b.Layout.Fields())
	for i := range numColumns {
		if numColumns == len(r.fields) || !r.isDecoded[i] {
			s.targets = append(s.targets, target{Column: b.Layout.At(b.Slab, i)})
		}
	}
	targets := s.targets
	if len(r.gather.segments) > 0 {
		if err := r.gatherRows(s, b.Samples); err != nil || len(r.directColumns) == 0 {
			return err
		}
	}
	var queue [runsAhead]rowRun
	for i, next, done := 0, 0, 0; done < len(b.Samples); i = (i + 1) % runsAhead {
		run := &queue[i]
		if run.rows > 0 {
			if err := r.advanceTo(run.rowLocation); err != nil {
				return err
			}
			if err := r.copyRun(targets, done, run); err != nil {
				return err
			}
			done += run.rows
			run.rows = 0
		}
		if next < len(b.Samples) {
			if err := r.findRun(b.Samples[next:], run); err != nil {
				return err
			}
			next += run.rows
			r.prefetchRun(run)
		}
	}
	if err := r.advanceTo(rowLocation{}); err != nil {
		return err
	}
	for i, t := range targets {
		if t.Offsets == nil {
			continue
		}
		t.Offsets[0] = 0
		if t.items*r.sizes[i] != len(t.Data) {
			// The rows have shrunk since batchLayout measured them. Any file in the batch may be the cause.
			return fault.MarkTransient(fmt.Errorf("shards: a data file was modified while column %q was being read; "+
				"open the dataset again", r.fields[i].Name))
		}
	}
	if r.pendingReads != nil {
		return r.readFiles(ctx, r.pendingReads)
	}
	return nil
}

// advanceTo makes next the current row. Pass the zero location after the last row. When it moves away from a file,
// advanceTo returns an error if that file has been truncated or modified.
func (r *batchReader) advanceTo(next rowLocation) error {
	leavesRecord := r.record != nil && r.record != next.record
	leavesFile := leavesRecord && (next.record == nil || r.record.file != next.record.file)
	if leavesFile {
		if err := r.checkFileIntact(r.rowLocation); err != nil {
			return err
		}
	}
	r.rowLocation = next
	return nil
}

// checkFileIntact returns an error if the file that contains the row at loc has been truncated or modified. It
// returns nil for the zero location.
func (r *batchReader) checkFileIntact(loc rowLocation) error {
	r.rowLocation = loc // the check itself may fault
	if loc.record == nil || loc.record.file.Intact() && loc.record.file.CheckOriginal() == nil {
		return nil
	}
	return r.fileChangedError()
}

// prefetchRun starts loading the rows in run into the CPU caches.
func (r *batchReader) prefetchRun(run *rowRun) {
	for _, i := range r.directColumns {
		size := r.sizes[i]
		begin, end := run.row, run.row+run.rows
		if r.hasRagged && r.fields[i].Ragged() {
			before := r.rowLocation
			r.rowLocation = run.rowLocation // reading the offsets may fault
			var ok bool
			begin, end, ok = run.record.values[i].Row(run.row)
			r.rowLocation = before
			if !ok {
				continue // copyRun returns the error
			}
			end = min(end, begin+r.lists[i].Limit())
		}
		rows := run.record.values[i].StoredBytes(begin, end, size)
		if len(rows) < largeRow {
			cpucache.Prefetch(rows)
			continue
		}
		for at := 0; at < len(rows); at += pageSize {
			cpucache.Prefetch(rows[at : at+1])
		}
		cpucache.Prefetch(rows[len(rows)-1:])
	}
}

// copyRun copies the rows in run to the batch columns in targets, starting at batch row k. It only handles the
// columns in r.directColumns.
func (r *batchReader) copyRun(targets []target, k int, run *rowRun) error {
	for _, i := range r.directColumns {
		size, t, values := r.sizes[i], &targets[i], &run.record.values[i]
		if !r.fields[i].Ragged() {
			dst := t.Data[k*size : (k+run.rows)*size]
			if values.Conversion != nil {
				values.Copy(dst, run.row, run.row+run.rows, size)
				continue
			}
			src := values.Data[run.row*size : (run.row+run.rows)*size]
			if len(t.Data) >= hugeColumn && size >= largeRow {
				cpucache.CopyUncached(dst, src)
			} else {
				copy(dst, src)
			}
			continue
		}
		for row := range run.rows {
			r.row = run.row + row
			begin, end, ok := values.Row(run.row + row)
			if !ok {
				return r.invalidOffsetsError(i, values)
			}
			end = min(end, begin+r.lists[i].Limit())
			dst := t.Data[t.items*size:]
			if t.Offsets == nil { // the column is padded
				width := len(t.Data) / t.Rows
				dst = t.Data[(k+row)*width : (k+row+1)*width]
			}
			rowBytes := (end - begin) * size
			if rowBytes > len(dst) {
				return r.fileChangedError() // the rows have grown since batchLayout measured them
			}
			if values.InFolder() {
				if rowBytes > 0 {
					r.pendingReads = append(r.pendingReads, fileRead{
						folder:    r.record.file.Folder(),
						fileIndex: begin,
						dst:       dst[:rowBytes],
						sample:    r.subtableStart + r.record.first + r.row,
					})
				}
			} else if values.Conversion != nil {
				values.Copy(dst, begin, end, size)
			} else {
				copy(dst, values.Data[begin*size:end*size])
			}
			if t.Offsets == nil {
				fillRepeated(dst[rowBytes:], r.lists[i].Pad)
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
func (r *batchReader) fileChangedError() error {
	if err := r.record.file.CheckOriginal(); err != nil {
		return &batch.SampleError{Sample: r.subtableStart + r.record.first + r.row, Err: err}
	}
	return r.sampleError(fmt.Errorf("row %d: %w", r.row, r.record.file.FaultError(r.faultAddr)))
}

// invalidOffsetsError returns the error to report when the current row has invalid list offsets in the given column.
func (r *batchReader) invalidOffsetsError(column int, values *ipcfile.Values) error {
	return r.sampleError(fmt.Errorf("column %q: %w", r.fields[column].Name, values.RowErr(r.row)))
}

func (r *batchReader) sampleError(err error) error {
	return &batch.SampleError{Sample: r.subtableStart + r.record.first + r.row, Err: r.record.file.WrapBatchError(r.record.batch, err)}
}

// fillRepeated fills data with repeated copies of value.
func fillRepeated(data, value []byte) {
	for n := copy(data, value); n < len(data); n *= 2 {
		copy(data[n:], data[:n])
	}
}

// prefetchOffsets starts loading the list offsets of a variable-length column into the CPU cache, for up to 512
// samples, so that the cache misses overlap.
func (r *batchReader) prefetchOffsets(samples []int, column int) {
	for k, run := 0, (rowRun{}); k < min(len(samples), 512) && r.findRun(samples[k:], &run) == nil; k += run.rows {
		cpucache.Prefetch(run.record.values[column].Offset(run.row))
	}
}
