package feed

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"os"
	"runtime"
	"sync"

	"github.com/shardfeed/shardfeed/internal/parallel"
	"github.com/shardfeed/shardfeed/internal/rawimage"
	"github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// shareMessage comes with the descriptor of Python's memory, and has a number for that.
const shareMessage = 7

// ImageCall asks [ServeImages] for one thing.
type ImageCall struct {
	// Share says how many processes share the cores. It is the first call.
	Share *Share
	// Plan asks how many of these operations can run. The result is a [Plan].
	Plan *augment.List
	// Run asks to run recipes on files.
	Run *FileImages
	// Series asks to run recipes on pixels.
	Series *RawImages
	// Compute asks for the pixels of deferred images.
	Compute *DeferredImages
	// Photos asks for the pixels of photos that rows have brought undecoded.
	Photos []Photo
}

// Share says how many processes share the cores.
type Share struct {
	LocalRanks   int
	RanksOnCores float64 // as in a Request
	Readers      int     // of this rank, each with a process like this one
}

// Plan describes the leading operations of a list that can run.
type Plan struct {
	Count  int
	Reason string        // why the next one can't
	Shape  augment.Shape // of their result
}

// FileImages are files, each with a recipe and a seed. The lists have a value for each job.
//
// The result has five int64 for each job: channels, height, width, the number of words drawn, and
// the length of its attachment. The attachments follow, each padded to a multiple of 64 bytes, as
// the numbers are. If the job has failed, the words are -1, and the attachment is the error.
// Otherwise it has the pixels, unless those are in the job's row of Output.
type FileImages struct {
	Recipes []images.Recipe
	Recipe  []int // indices in Recipes
	Seeds   []uint64

	Input ByteRange // has the files, one after the other
	Sizes []int     // of the files in Input
	Paths []bool    // whether Input has the path of a file instead of its content

	Output ByteRange     // has rows of one Shape, and may be empty
	Shape  augment.Shape // results of other shapes are attached
	Rows   []int
	Fresh  bool // whether Output has no pages yet
}

// ByteRange is a part of the memory that Python has shared.
type ByteRange struct{ Memory, Offset, Size int }

// imageServer holds the state of ServeImages.
type imageServer struct {
	next     func() (message, error, bool)
	memories map[int][]byte             // by the number that Python has given
	files    sync.Pool                  // of *bytes.Buffer
	recipes  map[string]rawimage.Recipe // of series, by their JSON
	deferred deferredState
}

// ServeImages decodes and augments images for one reader in Python, until that closes the socket
// for calls or ends. It takes ownership of the socket.
//
// The first message brings the socket for each [ImageCall]. All others are a shareMessage.
func ServeImages(socket, parent int) error {
	conn, err := unixConn(socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	if parent != 0 {
		go exitWith(parent)
	}
	next, stop := iter.Pull2(messages(conn))
	defer stop()
	m, err, ok := next()
	if !ok || err != nil {
		return err
	}
	c, err := newCaller(m.rights)
	if err != nil {
		return err
	}
	s := &imageServer{next: next, memories: map[int][]byte{}}
	s.files.New = func() any { return new(bytes.Buffer) }
	answerCalls(context.Background(), c, func(call ImageCall) {
		if result, err := s.call(call); err != nil {
			c.fail(Failure{Error: short(err.Error()), Kind: "value"})
		} else {
			c.send(resultAnswer, result...)
		}
	})
	return nil
}

// call returns the parts of a result.
func (s *imageServer) call(c ImageCall) ([][]byte, error) {
	switch {
	case c.Share != nil:
		runtime.GOMAXPROCS(c.Share.cores(runtime.NumCPU()))
		return nil, nil
	case c.Plan != nil:
		count, why := c.Plan.Supported()
		plan := Plan{Count: count, Shape: (*c.Plan)[:count].Shape()}
		if why != nil {
			plan.Reason = why.Error()
		}
		text, err := json.Marshal(plan)
		return [][]byte{text}, err
	case c.Photos != nil:
		return s.decodePhotos(c.Photos)
	case c.Run != nil:
		return s.run(c.Run)
	case c.Series != nil:
		return s.series(c.Series)
	case c.Compute != nil:
		return s.compute(c.Compute)
	}
	return nil, errUnknownCall
}

// cores returns a reader's share of the cores, rounded up. The process may run on so many CPUs.
func (s Share) cores(cpus int) int {
	r := Request{RanksOnCores: s.RanksOnCores}
	r.LocalRanks = s.LocalRanks
	return 1 + (r.cores(cpus)-1)/max(1, s.Readers)
}

// job is one of the FileImages, and its result.
type job struct {
	recipe images.Recipe
	seed   uint64
	input  []byte
	isPath bool
	row    []byte // or nil
	pages  []byte // to allocate for the row, or nil

	result   augment.Result
	attached []byte
}

func (s *imageServer) run(all *FileImages) ([][]byte, error) {
	jobs, err := s.split(all)
	if err != nil {
		return nil, err
	}
	_ = parallel.For(context.Background(), len(jobs), runtime.GOMAXPROCS(0), func(_ context.Context, i int) error {
		if err := s.do(&jobs[i], all.Shape); err != nil {
			jobs[i].result = augment.Result{Drawn: -1}
			jobs[i].attached = []byte(short(err.Error()))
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

// split checks the lists of the jobs, and finds their memory.
func (s *imageServer) split(all *FileImages) ([]job, error) {
	n := len(all.Seeds)
	if len(all.Recipe) != n || len(all.Sizes) != n || len(all.Paths) != n || len(all.Rows) != n {
		return nil, errors.New("feed: the lists of the jobs have different lengths")
	}
	input, err := s.bytesOf(all.Input)
	if err != nil {
		return nil, err
	}
	output, err := s.bytesOf(all.Output)
	if err != nil {
		return nil, err
	}
	jobs := make([]job, n)
	rowSize := all.Shape.Len()
	for i := range jobs {
		recipe, size, row := all.Recipe[i], all.Sizes[i], all.Rows[i]
		if recipe < 0 || recipe >= len(all.Recipes) || size < 0 || size > len(input) {
			return nil, fmt.Errorf("feed: job %d has no recipe or no file", i)
		}
		jobs[i] = job{recipe: all.Recipes[recipe], seed: all.Seeds[i], input: input[:size:size], isPath: all.Paths[i]}
		input = input[size:]
		if len(output) == 0 {
			continue
		}
		if rowSize <= 0 || row < 0 || row >= len(output)/rowSize {
			return nil, fmt.Errorf("feed: the row of job %d is outside the output", i)
		}
		jobs[i].row = output[row*rowSize:][:rowSize:rowSize]
		if start := row * rowSize; all.Fresh {
			jobs[i].pages = output[start-start%os.Getpagesize() : start+rowSize]
		}
	}
	return jobs, nil
}

// block returns the bytes of a block. Python shares a memory before the first call that names it.
func (s *imageServer) bytesOf(b ByteRange) ([]byte, error) {
	if b.Size == 0 {
		return nil, nil
	}
	for s.memories[b.Memory] == nil {
		m, err, ok := s.next()
		if err != nil {
			return nil, err
		}
		if !ok || len(m.values) != 2 || m.values[0] != shareMessage {
			return nil, fmt.Errorf("feed: memory %d wasn't shared", b.Memory)
		}
		fd, err := descriptorIn(m.rights)
		if err != nil {
			return nil, err
		}
		if s.memories[int(m.values[1])], err = mapShared(fd); err != nil {
			return nil, fmt.Errorf("feed: map Python's memory: %w", err)
		}
	}
	memory := s.memories[b.Memory]
	if b.Offset < 0 || b.Size < 0 || b.Size > len(memory)-b.Offset {
		return nil, fmt.Errorf("feed: a block is outside memory %d", b.Memory)
	}
	return memory[b.Offset:][:b.Size], nil
}

// do runs a job. A panic is an error too: Python can still make that sample.
func (s *imageServer) do(j *job, ofRows augment.Shape) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	file := j.input
	if j.isPath {
		buffer := s.files.Get().(*bytes.Buffer)
		defer s.files.Put(buffer)
		if file, err = readFile(string(j.input), buffer); err != nil {
			return err
		}
	}
	j.result, err = j.recipe.Run(file, j.seed, func(shape augment.Shape) []byte {
		if j.row != nil && shape == ofRows {
			populate(j.pages)
			return j.row
		}
		j.attached = make([]byte, shape.Len())
		return j.attached
	})
	return err
}

// readFile reads a file into a buffer. It doesn't open a pipe, whose content Python would then miss.
func readFile(path string, buffer *bytes.Buffer) ([]byte, error) {
	const largest = 1 << 30
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > largest {
		return nil, errors.New("it is no regular file of up to 1 GiB")
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	buffer.Reset()
	buffer.Grow(int(info.Size()) + bytes.MinRead)
	_, err = buffer.ReadFrom(f)
	return buffer.Bytes(), err
}
