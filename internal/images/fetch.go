package images

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"image"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images/imagekind"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
)

// Batches returns a function that decodes a batch into a new one, with at most limit images at a time across all calls.
func (d Decoder) Batches(limit int) func(context.Context, *batch.Batch) (*batch.Batch, error) {
	decode := d.FramedBatches(limit)
	return func(ctx context.Context, in *batch.Batch) (*batch.Batch, error) { return decode(ctx, in, nil) }
}

// FramedBatches is like [Decoder.Batches], but the returned function also accepts a separate
// [Decoder.Frame] for each row. If that slice is nil, d.Frame applies to all rows.
func (d Decoder) FramedBatches(limit int) func(context.Context, *batch.Batch, []image.Point) (*batch.Batch, error) {
	return decodeBatches(limit, func(*batch.Batch) Decoder { return d })
}

// decodeBatches implements FramedBatches. The returned function calls decoderFor to get the Decoder for each batch.
func decodeBatches(limit int, decoderFor func(*batch.Batch) Decoder) func(context.Context, *batch.Batch, []image.Point) (*batch.Batch, error) {
	// Only the batch that holds startLock may acquire decoders, so earlier batches finish first.
	startLock, decoders := make(semaphore, 1), make(semaphore, max(1, limit))
	var store partial.Store[rowKey, []byte]
	return func(ctx context.Context, in *batch.Batch, frames []image.Point) (*batch.Batch, error) {
		if frames != nil && len(frames) != len(in.Samples) {
			return nil, fmt.Errorf("images: got %d frame sizes for %d rows, expected one per row",
				len(frames), len(in.Samples))
		}
		d := decoderFor(in)
		out, err := d.newBatch(in)
		if err != nil {
			return nil, err
		}
		j := &decodeJob{decoder: d, in: in, out: out, frames: frames, errs: make([]error, len(in.Samples))}
		j.isDecoded = make([]bool, len(in.Samples))
		j.cachedRows = store.Take(in.Epoch, in.Index)
		var running sync.WaitGroup
		if startLock.acquire(ctx) {
			for n := 0; n < min(cap(decoders), len(in.Samples)) && !j.allRowsClaimed() && decoders.acquire(ctx); n++ {
				running.Go(func() {
					defer decoders.release()
					j.decodeRows(ctx)
				})
			}
			startLock.release()
		}
		running.Wait()
		if err := j.err(ctx, &store); err != nil {
			out.Release()
			return nil, err
		}
		for _, pixels := range j.cachedRows {
			rowBufferPool.Put(&pixels)
		}
		return out, nil
	}
}

// decodeJob is the state shared by the goroutines that decode one batch. They claim its rows in order.
type decodeJob struct {
	decoder Decoder
	in, out *batch.Batch
	frames  []image.Point // the Decoder.Frame for each row; nil if all rows use decoder.Frame
	next    atomic.Int64  // the index of the next unclaimed row
	errs    []error       // the decoding error for each row, if any

	isDecoded  []bool            // whether each row was decoded successfully
	cachedRows map[rowKey][]byte // rows decoded by earlier, failed attempts to read this batch; may be nil
}

// rowKey is the cache key for a decoded row. It includes a hash of the image file, because reading the same sample
// again may return different data.
type rowKey struct {
	sample   int
	frame    image.Point
	fileHash uint64
}

var fileSeed = maphash.MakeSeed()

func (j *decodeJob) key(files batch.Column, row int) rowKey {
	key := rowKey{sample: j.in.Samples[row], fileHash: maphash.Bytes(fileSeed, files.Row(row).Data)}
	if j.frames != nil {
		key.frame = j.frames[row]
	}
	return key
}

var errGoexit = errors.New("the Crop function called runtime.Goexit instead of returning, so the image was not decoded")

// allRowsClaimed reports whether every row has been claimed by a decoding goroutine.
func (j *decodeJob) allRowsClaimed() bool { return int(j.next.Load()) >= len(j.errs) }

// decodeRows claims and decodes rows until none are left, ctx is canceled, or decoding panics. It continues after an
// error, so that all bad rows are found in one attempt.
func (j *decodeJob) decodeRows(ctx context.Context) {
	row := 0
	defer func() {
		if p := recover(); p != nil {
			j.errs[row] = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
		j.next.Store(int64(len(j.errs))) // stops the other goroutines after a panic
	}()
	files, pixels := j.in.Column(j.decoder.Column), j.out.Column(j.decoder.Column)
	for ctx.Err() == nil {
		row = int(j.next.Add(1)) - 1
		if row >= len(j.errs) {
			return
		}
		j.errs[row] = errGoexit // overwritten below, unless Decode calls runtime.Goexit
		j.errs[row] = j.decode(pixels.Row(row), files, row)
		j.isDecoded[row] = j.errs[row] == nil
	}
}

// decode decodes the image in the given row of files into dst. If an earlier attempt already decoded that row, it
// copies the cached pixels instead.
func (j *decodeJob) decode(dst, files batch.Column, row int) error {
	if j.cachedRows != nil {
		if pixels, ok := j.cachedRows[j.key(files, row)]; ok && len(pixels) == len(dst.Data) {
			copy(dst.Data, pixels)
			return nil
		}
	}
	d, epoch, sample := j.decoder, j.in.Epoch, j.in.Samples[row]
	if j.frames != nil {
		d.Frame = j.frames[row]
	}
	if d.Mode == Labels || d.Photo != "" || d.keepsSize() {
		array, size, err := d.inspectRow(files, row)
		if err != nil {
			return err
		}
		if d.Photo != "" { // a corrupt image is reported by the image column's decoder
			if imageSize, err := d.Size(j.in.Column(d.Photo).Row(row).Data); err == nil && imageSize != size {
				return fmt.Errorf("images: mask size %d×%d does not match the size of the image in column %q (%d×%d); "+
					"store both at the same size", size.X, size.Y, d.Photo, imageSize.X, imageSize.Y)
			}
		}
		if d.keepsSize() {
			d.Width, d.Height = size.X, size.Y
		}
		if array.Data != nil {
			return d.resizeArray(dst, array, size, epoch, sample)
		}
	}
	return d.Decode(dst.Data, files.Row(row).Data, epoch, sample)
}

// err returns the error of the first row that failed, or context.Cause(ctx) if none did. To make a retry cheap, a
// row's error also carries the errors of the remaining rows, and a callback that saves the successfully decoded rows
// in store.
func (j *decodeJob) err(ctx context.Context, store *partial.Store[rowKey, []byte]) error {
	var failures []error
	for row, err := range j.errs {
		if errors.Is(err, imagekind.ErrWouldClip) { // not a SampleError, because the sample must not be replaced
			return fmt.Errorf("sample %d: column %q: %w", j.in.Samples[row], j.decoder.Column, err)
		}
		if err != nil {
			failures = append(failures, &batch.SampleError{Sample: j.in.Samples[row], Err: err})
		}
	}
	if failures == nil {
		return context.Cause(ctx)
	}
	j.cacheDecodedRows()
	keep := store.Offer(j.in.Epoch, j.in.Index, j.cachedRows)
	return partial.Attach[batch.SampleError](failures[0], partial.Attempt{Samples: j.in.Samples, Others: failures[1:], Keep: keep})
}

// rowBufferPool recycles the buffers in decodeJob.cachedRows, because allocating a buffer costs several times as much
// as copying a row into it.
var rowBufferPool = sync.Pool{New: func() any { return new([]byte) }}

// cacheDecodedRows copies the successfully decoded rows to j.cachedRows, so that a retry can reuse them. The output
// batch itself cannot be retained, because its memory may come from a limited pool.
func (j *decodeJob) cacheDecodedRows() {
	if j.cachedRows == nil {
		j.cachedRows = map[rowKey][]byte{}
	}
	files, pixels := j.in.Column(j.decoder.Column), j.out.Column(j.decoder.Column)
	for row, isDecoded := range j.isDecoded {
		if key := j.key(files, row); isDecoded && j.cachedRows[key] == nil {
			j.cachedRows[key] = append((*rowBufferPool.Get().(*[]byte))[:0], pixels.Row(row).Data...)
		}
	}
}

type semaphore chan struct{}

// acquire waits for the semaphore. It returns false if ctx is done first.
func (s semaphore) acquire(ctx context.Context) bool {
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s semaphore) release() { <-s }
