package feed

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"sync"

	"github.com/shardfeed/shardfeed/internal/encoding/rawimage"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// ImageCall asks [ServeImages] for one thing.
type ImageCall struct {
	// Share says how many processes share the cores. It is the first call.
	Share *Share
	// Plan asks how many of these operations Go can run. The result is a [Plan].
	Plan *augment.List
	// Files asks to decode and transform image files.
	Files *FileImages `json:"Run"`
	// Raw asks to transform images that are already decoded.
	Raw *RawImages `json:"Series"`
	// Deferred asks for the pixels of deferred images.
	Deferred *DeferredImages `json:"Compute"`
	// Photos asks for the pixels of JPEG files that package rows has left undecoded.
	Photos []Photo
}

// Share says how many processes share the cores. Python starts the process with GOMAXPROCS=1, since
// Go would make threads for all cores while it starts, and never ends them.
type Share struct {
	LocalRanks   int
	RanksOnCores float64 // as in a Request
	Readers      int     // this rank's Python processes that each have a process like this one
	Chosen       string  // the user's own GOMAXPROCS, if there is one
}

// Plan describes the leading operations of a list that Go can run.
type Plan struct {
	Count  int
	Reason string        // why it can't run the next one
	Shape  augment.Shape // of their result
}

// ByteRange names some bytes of the memory that Python has shared. Memory is the number in its shareMessage.
type ByteRange struct{ Memory, Offset, Size int }

// imageServer holds the state of ServeImages.
type imageServer struct {
	socket    *messageSocket
	memories  map[int][]byte             // by the number that Python has given
	files     sync.Pool                  // of *bytes.Buffer
	parsedOps map[string]rawimage.Recipe // the cache of parse
	replayer  images.Replayer
	requests  *inflight.Limiter
}

// ServeImages decodes and augments images for one Python process, until Python closes the call socket or
// ends. It takes ownership of the message socket.
//
// The first message brings the call socket. Each later one is a shareMessage. Each result ends with
// an int64: the nanoseconds that the process has computed so far.
func ServeImages(socket, parent int) error {
	messages, err := newMessageSocket(socket)
	if err != nil {
		return err
	}
	defer messages.conn.Close()
	go exitWith(parent)
	if _, err := messages.receive(); errors.Is(err, io.EOF) {
		return nil
	} else if err != nil {
		return err
	}
	c, err := newCaller(messages)
	if err != nil {
		return err
	}
	s := &imageServer{socket: messages, memories: map[int][]byte{}, requests: inflight.Of(context.Background())}
	s.files.New = func() any { return new(bytes.Buffer) }
	answerCalls(context.Background(), c, func(call ImageCall) {
		if result, err := s.call(call); err != nil {
			c.fail(Failure{Error: truncated(err.Error()), Kind: "value"})
		} else {
			c.send(resultAnswer, append(result, encode(nil, int64(pace.CPUTime())))...)
		}
	})
	return nil
}

// call returns the parts of a result.
func (s *imageServer) call(c ImageCall) ([][]byte, error) {
	switch {
	case c.Share != nil:
		requests, err := inflight.New(c.Share.Readers)
		if err != nil {
			return nil, err
		}
		s.requests = requests
		return nil, c.Share.take()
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
	case c.Files != nil:
		return s.runFiles(c.Files)
	case c.Raw != nil:
		return s.runRaw(c.Raw)
	case c.Deferred != nil:
		return s.runDeferred(c.Deferred)
	}
	return nil, errUnknownCall
}

// recoverInto is for defer statements. It turns a panic into an error: Python can still make that sample.
func recoverInto(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("panic: %v", cause)
	}
}

// take gives this process its share of the cores that it would have had without Python's setting.
func (s Share) take() error {
	if err := os.Setenv("GOMAXPROCS", s.Chosen); err != nil {
		return err
	}
	if chosen, err := strconv.Atoi(s.Chosen); err == nil && chosen > 0 {
		runtime.GOMAXPROCS(chosen)
	} else {
		runtime.SetDefaultGOMAXPROCS()
	}
	runtime.GOMAXPROCS(s.cores(runtime.NumCPU()))
	return nil
}

// cores returns a reader's share of the cores, rounded up. cpus is as in Request.cores.
func (s Share) cores(cpus int) int {
	return 1 + (cores.Share(s.LocalRanks, s.RanksOnCores, cpus)-1)/max(1, s.Readers)
}

// bytesOf returns the bytes in a range. If its memory is new, the shareMessage is waiting on the message
// socket, because Python sends that before the call.
func (s *imageServer) bytesOf(b ByteRange) ([]byte, error) {
	if b.Size == 0 {
		return nil, nil
	}
	for s.memories[b.Memory] == nil {
		m, err := s.socket.receive()
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		if len(m) != 2 || m[0] != shareMessage {
			return nil, fmt.Errorf("feed: internal error: Python did not send shared memory region %d", b.Memory)
		}
		fd, err := s.socket.descriptor()
		if err != nil {
			return nil, err
		}
		if s.memories[int(m[1])], err = mapShared(fd); err != nil {
			return nil, fmt.Errorf("feed: failed to map shared memory received from Python: %w", err)
		}
	}
	memory := s.memories[b.Memory]
	if b.Offset < 0 || b.Size < 0 || b.Size > len(memory)-b.Offset {
		return nil, fmt.Errorf("feed: internal error: %d bytes at offset %d are "+
			"out of bounds for shared memory region %d (%d bytes)", b.Size, b.Offset, b.Memory, len(memory))
	}
	return memory[b.Offset:][:b.Size], nil
}
