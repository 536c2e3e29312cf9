package feed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"

	"github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// FileImages are image files to decode and transform. Each has a seed of its own, so they run in parallel,
// and one may fail alone. Transform, Seeds, Sizes, Paths and Rows have a value for each file.
//
// The result has five int64 for each file: channels, height, width, the number of random words drawn, and
// the length of its attachment. The attachments follow. The numbers and each attachment are padded to a
// multiple of 64 bytes. If an image has failed, its number of words is -1, and its attachment is the error.
// Otherwise the attachment has the pixels, unless those are in the image's row of Output.
type FileImages struct {
	Transforms []images.Recipe `json:"Recipes"`
	Transform  []int           `json:"Recipe"` // indices in Transforms
	Seeds      []uint64

	Input ByteRange // has the files, one after the other
	Sizes []int     // of the files in Input
	Paths []bool    // whether Input has the path of a file instead of its content

	Output ByteRange     // has rows of one Shape, and may be empty
	Shape  augment.Shape // results of other shapes are attached
	Rows   []int         // indices in Output
	Fresh  bool          // whether Output has no pages yet
}

// fileJob is one of the FileImages, and its result.
type fileJob struct {
	transform images.Recipe
	seed      uint64
	input     []byte
	isPath    bool
	row       []byte // or nil
	pages     []byte // the pages to allocate before the row is written, or nil

	result   augment.Result
	attached []byte
}

// runFiles returns the result of ImageCall.Files.
func (s *imageServer) runFiles(all *FileImages) ([][]byte, error) {
	jobs, err := s.fileJobs(all)
	if err != nil {
		return nil, err
	}
	cores := make(chan struct{}, runtime.GOMAXPROCS(0))
	_ = s.requests.For(context.Background(), len(jobs), cap(cores), func(ctx context.Context, i int) error {
		if err := s.runFile(ctx, &jobs[i], all.Shape, cores); err != nil {
			jobs[i].result = augment.Result{Drawn: -1}
			jobs[i].attached = []byte(truncated(err.Error()))
		}
		return nil
	})
	var numbers []byte
	for _, j := range jobs {
		r := j.result
		numbers = encode(numbers, int64(r.Channels), int64(r.Height), int64(r.Width), int64(r.Drawn), int64(len(j.attached)))
	}
	parts := appendPadded(nil, numbers)
	for _, j := range jobs {
		parts = appendPadded(parts, j.attached)
	}
	return parts, nil
}

func appendPadded(parts [][]byte, part []byte) [][]byte {
	if len(part) == 0 {
		return parts
	}
	return append(parts, part, make([]byte, -len(part)&63))
}

// fileJobs checks the lists of the jobs, and finds their memory.
func (s *imageServer) fileJobs(all *FileImages) ([]fileJob, error) {
	n := len(all.Seeds)
	if len(all.Transform) != n || len(all.Sizes) != n || len(all.Paths) != n || len(all.Rows) != n {
		return nil, errors.New("feed: internal error: invalid image request: Seeds, Transform, Sizes, Paths and Rows must have the same length")
	}
	input, err := s.bytesOf(all.Input)
	if err != nil {
		return nil, err
	}
	output, err := s.bytesOf(all.Output)
	if err != nil {
		return nil, err
	}
	jobs := make([]fileJob, n)
	rowSize := all.Shape.Len()
	for i := range jobs {
		transform, size, row := all.Transform[i], all.Sizes[i], all.Rows[i]
		if transform < 0 || transform >= len(all.Transforms) || size < 0 || size > len(input) {
			return nil, fmt.Errorf("feed: internal error: the transform index (%d) or the file size (%d bytes) "+
				"of image %d is out of range", transform, size, i)
		}
		jobs[i] = fileJob{transform: all.Transforms[transform], seed: all.Seeds[i], input: input[:size:size], isPath: all.Paths[i]}
		input = input[size:]
		if len(output) == 0 {
			continue
		}
		if rowSize <= 0 || row < 0 || row >= len(output)/rowSize {
			return nil, fmt.Errorf("feed: internal error: cannot write image %d to row %d of the batch: "+
				"the row is out of range for a buffer of %d bytes with %d bytes per row", i, row, len(output), rowSize)
		}
		jobs[i].row = output[row*rowSize:][:rowSize:rowSize]
		if start := row * rowSize; all.Fresh {
			jobs[i].pages = output[start-start%os.Getpagesize() : start+rowSize]
		}
	}
	return jobs, nil
}

// runFile runs a job. Many jobs may wait for their files, so cores has an item for each that decodes.
func (s *imageServer) runFile(ctx context.Context, j *fileJob, ofRows augment.Shape, cores chan struct{}) (err error) {
	defer recoverInto(&err)
	file := j.input
	if j.isPath {
		buffer := s.files.Get().(*bytes.Buffer)
		defer s.files.Put(buffer)
		if file, err = s.readFile(ctx, string(j.input), buffer); err != nil {
			return err
		}
	}
	cores <- struct{}{}
	defer func() { <-cores }()
	j.result, err = j.transform.Run(file, j.seed, func(shape augment.Shape) []byte {
		if j.row != nil && shape == ofRows {
			populate(j.pages)
			return j.row
		}
		j.attached = make([]byte, shape.Len())
		return j.attached
	})
	return err
}

// readFile reads a file into a buffer. It refuses a pipe: if the image failed, Python couldn't read it again.
func (s *imageServer) readFile(ctx context.Context, path string, buffer *bytes.Buffer) ([]byte, error) {
	const largest = 1 << 30
	info, err := s.requests.Stat(ctx, path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > largest {
		return nil, errors.New("the image must be a regular file no larger than 1 GiB")
	}
	buffer.Reset()
	buffer.Grow(int(info.Size()) + bytes.MinRead)
	err = s.requests.Do(ctx, path, int(info.Size()), func() error {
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
