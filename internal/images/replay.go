package images

// This file computes deferred images, which doc.go introduces. It avoids repeated work when several results come from
// one input, such as the two views of an image in contrastive training.
//
// The results are sorted by their operation lists, so that results with a common prefix are adjacent. They form a
// branch, whose common operations run once. The intermediate image after those operations is called a fork, and is
// the input to each result's remaining operations (replayWorker.runBranch). For crop-resize-blur and crop-resize-gray
// with the same box and size, the crop and the resize run once.
//
// A file is decoded once for all its branches. To learn which pixels they need, replayWorker.open first runs each
// branch with a regionFinder, which stops at the first request for pixels. By then the canvas has merged the leading
// crops, resize and flip. The bounding box of these requests is decoded.
//
// Python often requests several views of one image in successive calls, so a worker caches its last file and the
// decoded region (replayWorker.decode). If a single-input call needs pixels outside that region, the worker decodes
// the whole file. It then also decodes the following files in full, until it sees a file that is requested only once.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"image"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/deferred"
	"github.com/shardfeed/shardfeed/internal/images/operations"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// Replayer runs Pillow operations that the Python package has recorded (see "Deferred images" in
// doc.go). It is unrelated to resuming a loader. The zero value is ready to use, and is safe for concurrent use.
type Replayer struct {
	mu   sync.Mutex
	idle []*replayWorker // a stack rather than a sync.Pool, so that the worker that cached the last file is reused first
}

const (
	// maxRetainedPixels is the size of the largest image whose buffers an idle worker keeps for reuse.
	maxRetainedPixels = 1 << 24
	// maxForks limits how deeply branches nest, because each level stores an intermediate image.
	maxForks = 4
)

// Replay computes every result requested in inputs. It either writes the result's output, or records why
// the result was rejected. widthFirst has the same meaning as [augment.Resize.WidthFirst].
func (r *Replayer) Replay(inputs []deferred.Input, widthFirst bool) {
	replay := func(_ context.Context, i int) error {
		w := r.acquire()
		w.widthFirst = widthFirst
		w.isOnlyInput = len(inputs) == 1
		w.replay(&inputs[i])
		r.release(w)
		return nil
	}
	if workers := min(len(inputs), runtime.GOMAXPROCS(0)); workers > 1 {
		_ = parallel.For(context.Background(), len(inputs), workers, replay)
		return
	}
	for i := range inputs { // run inline, to avoid waking another thread
		_ = replay(context.Background(), i)
	}
}

func (r *Replayer) acquire() *replayWorker {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.idle) == 0 {
		return new(replayWorker)
	}
	w := r.idle[len(r.idle)-1]
	r.idle = slices.Delete(r.idle, len(r.idle)-1, len(r.idle))
	return w
}

func (r *Replayer) release(w *replayWorker) {
	if max(w.peakPixels, w.canvas.Capacity(), cap(w.codec.scaler.lines)/4) > maxRetainedPixels {
		*w = replayWorker{}
		debug.FreeOSMemory() // little else is allocated, so the next garbage collection may be minutes away
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.idle = append(r.idle, w)
}

// replayWorker applies recorded Pillow operations to one input image at a time, reusing its buffers. It implements
// canvas.Scaler.
type replayWorker struct {
	widthFirst  bool
	isOnlyInput bool // whether the current Replay call has only one input

	codec        codec
	canvas       canvas.Canvas
	read         lineReader // reads the canvas's input image
	mayDiffer    bool       // whether a resize may have used different weights than Pillow would
	forks        [maxForks]pixels.Image
	peakPixels   int // the size of the largest input or intermediate image so far
	lastFile     decodedFile
	sharedRegion pixels.Image // an RGBA copy of the decoded region, shared by results with overlapping crops
}

// decodedFile describes the most recently decoded image file, so that its pixels can be reused.
type decodedFile struct {
	file       []byte
	size       image.Point
	region     image.Rectangle
	read       lineReader
	isRepeated bool // whether the file was requested more than once in a row
}

// A branch is a group of requested output images whose remaining operations start with a common prefix, which only
// needs to be computed once.
type branch struct {
	prefix  []deferred.Operation
	results []*deferred.Result
}

func (w *replayWorker) replay(in *deferred.Input) {
	results := make([]*deferred.Result, len(in.Results))
	for i := range results {
		results[i] = &in.Results[i]
	}
	if len(results) == 0 {
		return
	}
	defer func() {
		if cause := recover(); cause != nil {
			*w = replayWorker{}
			rejectAll(results, fmt.Errorf("panic: %v", cause))
		}
	}()
	slices.SortFunc(results, func(a, b *deferred.Result) int {
		return slices.CompareFunc(a.Operations, b.Operations, compareOperations)
	})
	branches := splitIntoBranches(results, 0, true)
	read, err := w.open(in, branches)
	if err != nil {
		rejectAll(results, err)
		return
	}
	for _, b := range branches {
		w.runBranch(b, read, image.Pt(in.Width, in.Height), 0, 0)
	}
}

func rejectAll(results []*deferred.Result, err error) {
	for _, r := range results {
		r.Refusal = err
	}
}

func compareOperations(a, b deferred.Operation) int {
	return cmp.Or(cmp.Compare(a.Op, b.Op), slices.Compare(a.Args, b.Args), bytes.Compare(a.Table, b.Table))
}

// splitIntoBranches groups results whose operation lists continue with a common prefix after the first numApplied
// operations. The results must be sorted by their operations. If share is false, every result gets a separate branch.
func splitIntoBranches(results []*deferred.Result, numApplied int, share bool) []branch {
	var branches []branch
	for len(results) > 0 {
		common, n := results[0].Operations[numApplied:], 1
		for ; share && n < len(results); n++ {
			other, same := results[n].Operations[numApplied:], 0
			for same < min(len(common), len(other)) && compareOperations(common[same], other[same]) == 0 {
				same++
			}
			if same == 0 {
				break
			}
			common = common[:same]
		}
		branches = append(branches, branch{common, results[:n]})
		results = results[n:]
	}
	return branches
}

// runBranch applies the operations that all results in b have in common, stores the results that are then complete,
// and recurses for the rest. read and size describe the input image, to which the first numApplied operations have
// already been applied. depth is the recursion depth; the callers are still using the intermediate images in
// w.forks[:depth].
func (w *replayWorker) runBranch(b branch, read lineReader, size image.Point, numApplied, depth int) {
	w.read = read
	w.mayDiffer = false
	m, err := w.apply(w, size, b.prefix)
	if err == nil && w.mayDiffer {
		err = errors.New("cannot reproduce Pillow's resize exactly: the result depends on platform-specific " +
			"floating-point rounding")
	}
	if err != nil {
		rejectAll(b.results, err)
		return
	}
	numApplied += len(b.prefix)
	rest := b.results
	for ; len(rest) > 0 && len(rest[0].Operations) == numApplied; rest = rest[1:] {
		rest[0].Refusal = operations.Store(rest[0], m)
	}
	if len(rest) == 0 {
		return
	}
	fork := &w.forks[depth]
	*fork, *m = *m, *fork // swapping is safe, because the canvas is reset before its next use
	w.peakPixels = max(w.peakPixels, cap(fork.Pix)/4)
	for _, next := range splitIntoBranches(rest, numApplied, depth+1 < maxForks) {
		w.runBranch(next, contiguousReader(fork.Pix, fork.Width), fork.Size(), numApplied, depth+1)
	}
}

// apply runs a list of operations on an image of the given size, whose pixels s provides. The returned image is valid
// until the next call.
func (w *replayWorker) apply(s canvas.Scaler, size image.Point, list []deferred.Operation) (*pixels.Image, error) {
	w.canvas.Begin(s, size)
	if err := operations.Apply(&w.canvas, list, w.widthFirst); err != nil {
		return nil, err
	}
	return w.canvas.Pixels()
}

func (w *replayWorker) Decode(dst *pixels.Image, r pixels.Resizing) error {
	exact := w.codec.resizeLines(dst, w.read, r)
	w.mayDiffer = w.mayDiffer || !exact
	return nil
}

func (w *replayWorker) Resize(dst, src *pixels.Image, r pixels.Resizing) {
	exact := w.codec.resizeLines(dst, contiguousReader(src.Pix, src.Width), r)
	w.mayDiffer = w.mayDiffer || !exact
}

// contiguousReader returns a lineReader for an image with 4 bytes per pixel and no padding between lines.
func contiguousReader(pix []byte, width int) lineReader {
	return func(_ []byte, x, y int) []byte { return pix[4*(y*width+x):] }
}

// open returns a reader for the pixels of the input image, decoding it if necessary. Only the region that the
// operations in branches read is guaranteed to be valid.
func (w *replayWorker) open(in *deferred.Input, branches []branch) (lineReader, error) {
	size := image.Pt(in.Width, in.Height)
	if err := operations.CheckSize(size); err != nil {
		return nil, err
	}
	switch in.Depth {
	case deferred.RGB:
		return contiguousReader(slices.Clip(in.Data), in.Width), nil
	case deferred.Gray:
		return func(line []byte, x, y int) []byte {
			pixels.SpreadGray(line, in.Data[y*in.Width+x:][:len(line)/4])
			return line
		}, nil
	}
	var needed regionFinder
	for _, b := range branches {
		_, _ = w.apply(&needed, size, b.prefix) // runBranch reports any errors later
	}
	if needed.region.Empty() {
		return nil, nil // every branch fails before it reads any pixels
	}
	read, err := w.decode(in.Data, size, needed.region)
	region := needed.region
	if err != nil || needed.totalPixels < 3*region.Dx()*region.Dy()/2 {
		return read, err
	}
	// The branches overlap heavily, and the decoder would repeat the color conversion each time a line is read.
	// Convert the region once instead.
	m := &w.sharedRegion
	w.codec.resizeLines(m, read, pixels.Resizing{Part: region, Size: region.Size(), Window: image.Rectangle{Max: region.Size()}})
	return func(_ []byte, x, y int) []byte { return m.Line(y - region.Min.Y)[4*(x-region.Min.X):] }, nil
}

// regionFinder is a canvas.Scaler for dry runs. It records which source pixels are requested, without decoding them.
type regionFinder struct {
	region      image.Rectangle
	totalPixels int // the total area of all requests, counting overlaps repeatedly
}

var errRegionOnly = errors.New("images: internal error: attempted to decode pixels while computing the crop region")

func (s *regionFinder) Decode(_ *pixels.Image, r pixels.Resizing) error {
	sources := sourceRegion(r)
	s.region = s.region.Union(sources)
	s.totalPixels += sources.Dx() * sources.Dy()
	return errRegionOnly
}

func (s *regionFinder) Resize(_, _ *pixels.Image, _ pixels.Resizing) {}

// decode decodes at least the given region of an image file, and returns a reader for its pixels. It reuses the
// previous call's pixels if possible. It returns an error if the image does not have the given size.
func (w *replayWorker) decode(file []byte, size image.Point, region image.Rectangle) (lineReader, error) {
	last := &w.lastFile
	same := size == last.size && bytes.Equal(file, last.file)
	if same && region.In(last.region) {
		last.isRepeated = true
		return last.read, nil
	}
	if w.isOnlyInput && (same || last.isRepeated) {
		region = image.Rectangle{Max: size}
	}
	*last = decodedFile{file: append(last.file[:0], file...), isRepeated: same || last.isRepeated && !w.isOnlyInput}
	w.peakPixels = max(w.peakPixels, size.X*size.Y, len(file)/4)
	s, err := Decoder{}.open(last.file)
	if err != nil {
		return nil, err
	}
	if s.size != size || s.orientation > 1 {
		return nil, fmt.Errorf("image size %d×%d (orientation %d) does not match the size reported by Pillow (%d×%d)",
			s.size.X, s.size.Y, s.orientation, size.X, size.Y)
	}
	s.strict = true
	if _, last.read, _, err = w.codec.decodePixels(s, region, 1, false); err != nil {
		return nil, err
	}
	last.size = size
	last.region = region
	return last.read, nil
}
