package feed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// FileImages is a request to decode and transform image files. Each image has a separate seed, so the images are
// processed in parallel and fail independently. Transform, Seeds, Sizes, Paths and Rows have one element per file.
//
// The response starts with five int64 values per file: channels, height, width, the number of random words consumed,
// and the length of the file's attachment. The attachments follow. The header and each attachment are padded to a
// multiple of 64 bytes. For a failed image, the word count is -1 and the attachment is the error message. Otherwise,
// the attachment contains the pixels, unless they were written to the image's row of Output.
type FileImages struct {
	Transforms []images.Recipe `json:"Recipes"`
	Transform  []int           `json:"Recipe"` // for each file, an index into Transforms
	Seeds      []uint64

	Input ByteRange // the concatenated files
	Sizes []int     // length of each entry in Input
	Paths []bool    // for each entry in Input, true if it is a path instead of file contents

	Output ByteRange     // destination array, with one image per row; may be empty
	Shape  augment.Shape // shape of a row of Output; images of other shapes are sent as attachments
	Rows   []int         // for each file, its destination row in Output
	Fresh  bool          // true if the pages of Output have not been allocated yet
}

// fileJob holds the inputs and the result of decoding and transforming one image file.
type fileJob struct {
	transform images.Recipe
	seed      uint64
	input     []byte
	isPath    bool
	outputRow []byte // destination in the shared output array, or nil
	pages     []byte // memory to prefault before writing outputRow, or nil

	result     augment.Result
	attachment []byte
}

// runFiles decodes and transforms the requested image files in parallel, and returns the response in the format
// described at FileImages.
func (s *imageServer) runFiles(req *FileImages) ([][]byte, error) {
	jobs, err := s.newFileJobs(req)
	if err != nil {
		return nil, err
	}
	cpuSlots := make(chan struct{}, runtime.GOMAXPROCS(0))
	_ = s.ioLimiter.For(context.Background(), len(jobs), cap(cpuSlots), func(ctx context.Context, i int) error {
		if err := s.runFile(ctx, &jobs[i], req.Shape, cpuSlots); err != nil {
			jobs[i].result = augment.Result{Drawn: -1}
			jobs[i].attachment = []byte(truncate(err.Error()))
		}
		return nil
	})
	var numbers []byte
	for _, j := range jobs {
		r := j.result
		numbers = appendInt64s(numbers, int64(r.Channels), int64(r.Height), int64(r.Width), int64(r.Drawn), int64(len(j.attachment)))
	}
	parts := appendPadded(nil, numbers)
	for _, j := range jobs {
		parts = appendPadded(parts, j.attachment)
	}
	return parts, nil
}

func appendPadded(parts [][]byte, part []byte) [][]byte {
	if len(part) == 0 {
		return parts
	}
	return append(parts, part, make([]byte, -len(part)&63))
}

// newFileJobs validates req and returns one job per image, with its input and output resolved to slices of shared
// memory.
func (s *imageServer) newFileJobs(req *FileImages) ([]fileJob, error) {
	n := len(req.Seeds)
	lengths := []int{len(req.Transform), len(req.Sizes), len(req.Paths), len(req.Rows)}
	if slices.Min(lengths) != n || slices.Max(lengths) != n {
		return nil, errors.New("feed: internal error: invalid image request: Seeds, Transform, Sizes, Paths and Rows must have the same length")
	}
	input, err := s.resolveRange(req.Input)
	if err != nil {
		return nil, err
	}
	output, err := s.resolveRange(req.Output)
	if err != nil {
		return nil, err
	}
	jobs := make([]fileJob, n)
	rowSize := req.Shape.Len()
	for i := range jobs {
		transform, size, row := req.Transform[i], req.Sizes[i], req.Rows[i]
		isValidTransform := 0 <= transform && transform < len(req.Transforms)
		isValidSize := 0 <= size && size <= len(input)
		if !isValidTransform || !isValidSize {
			return nil, fmt.Errorf("feed: internal error: the transform index (%d) or the file size (%d bytes) "+
				"of image %d is out of range", transform, size, i)
		}
		jobs[i] = fileJob{transform: req.Transforms[transform], seed: req.Seeds[i], input: input[:size:size], isPath: req.Paths[i]}
		input = input[size:]
		if len(output) == 0 {
			continue
		}
		if rowSize <= 0 || row < 0 || row >= len(output)/rowSize {
			return nil, fmt.Errorf("feed: internal error: cannot write image %d to row %d of the batch: "+
				"the row is out of range for a buffer of %d bytes with %d bytes per row", i, row, len(output), rowSize)
		}
		jobs[i].outputRow = output[row*rowSize:][:rowSize:rowSize]
		if req.Fresh {
			start := row * rowSize
			jobs[i].pages = output[start-start%os.Getpagesize() : start+rowSize]
		}
	}
	return jobs, nil
}

// runFile reads, decodes and transforms the image of job j. The pixels are written to j.outputRow if it is set and
// they have the shape rowShape, and to j.attachment otherwise. cpuSlots is a semaphore that limits concurrent
// decoding, but not file I/O.
func (s *imageServer) runFile(ctx context.Context, j *fileJob, rowShape augment.Shape, cpuSlots chan struct{}) (err error) {
	defer recoverInto(&err)
	file := j.input
	if j.isPath {
		buffer := s.fileBuffers.Get().(*bytes.Buffer)
		defer s.fileBuffers.Put(buffer)
		if file, err = s.readFile(ctx, string(j.input), buffer); err != nil {
			return err
		}
	}
	cpuSlots <- struct{}{}
	defer func() { <-cpuSlots }()
	j.result, err = j.transform.Run(file, j.seed, func(shape augment.Shape) []byte {
		if j.outputRow != nil && shape == rowShape {
			prefault(j.pages)
			return j.outputRow
		}
		j.attachment = make([]byte, shape.Len())
		return j.attachment
	})
	return err
}

// readFile reads the file at path into buffer and returns its contents. It accepts only regular files, because Python
// must be able to read the file again if Go fails to process the image.
func (s *imageServer) readFile(ctx context.Context, path string, buffer *bytes.Buffer) ([]byte, error) {
	const largest = 1 << 30
	info, err := s.ioLimiter.Stat(ctx, path)
	if err != nil {
		return nil, err
	}
	if !disk.IsFile(info) || info.Size() > largest {
		return nil, errors.New("the image must be a regular file no larger than 1 GiB")
	}
	if int(info.Size()) > buffer.Cap() {
		if err := memory.Check(info.Size(), 0); err != nil {
			return nil, err
		}
	}
	buffer.Reset()
	buffer.Grow(int(info.Size()) + bytes.MinRead)
	err = s.ioLimiter.Do(ctx, path, int(info.Size()), func() error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = buffer.ReadFrom(f)
		return err
	})
	return buffer.Bytes(), err
}
