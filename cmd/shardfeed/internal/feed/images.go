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

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// ImageCall is a request to [ServeImages]. Exactly one field is set.
type ImageCall struct {
	// Share specifies how many processes share the CPU cores. It is the first call.
	Share *Share
	// Plan asks how many of the listed operations Go supports. The result is a [Plan].
	Plan *augment.List
	// Files decodes and transforms image files.
	Files *FileImages `json:"Run"`
	// Raw transforms images that are already decoded.
	Raw *RawImages `json:"Series"`
	// Deferred computes the pixels of deferred images.
	Deferred *DeferredImages `json:"Compute"`
	// Photos decodes JPEG files whose decoding package rows has deferred.
	Photos []DeferredJPEG
}

// Share specifies how many processes share the CPU cores, which determines GOMAXPROCS. Python starts the image
// process with GOMAXPROCS=1, because the Go runtime would otherwise create threads for all cores at startup and never
// stop them.
type Share struct {
	LocalRanks   int
	RanksOnCores float64 // see Request.RanksOnCores
	Readers      int     // number of Python processes on this rank, each with one image process
	Chosen       string  // the user's GOMAXPROCS environment variable, if set
}

// Plan describes the longest prefix of a list of image operations that Go supports.
type Plan struct {
	Count  int
	Reason string        // why the next operation is unsupported
	Shape  augment.Shape // output shape of the supported operations
}

// ByteRange is a range of bytes in a shared memory region owned by Python. Memory is the region's ID, as sent in a
// shareMessage.
type ByteRange struct{ Memory, Offset, Size int }

// imageServer holds the state of ServeImages.
type imageServer struct {
	socket      *messageSocket
	regions     map[int][]byte              // mapped shared memory regions, keyed by the ID that Python assigned
	fileBuffers sync.Pool                   // *bytes.Buffer values for reading image files
	parsedOps   map[string]images.RawRecipe // cached results of parseTransform
	replayer    images.Replayer
	ioLimiter   *inflight.Limiter
}

// ServeImages decodes and augments images for one Python process, until Python closes the call socket or exits. It
// takes ownership of the message socket.
//
// The first message carries the call socket, and every later message is a shareMessage. Each result ends with the CPU
// time that this process has used so far, as an int64 in nanoseconds.
func ServeImages(socket, parent int) error {
	messages, err := newMessageSocket(socket)
	if err != nil {
		return err
	}
	defer messages.conn.Close()
	go exitWithParent(parent)
	if _, err := messages.receive(); errors.Is(err, io.EOF) {
		return nil
	} else if err != nil {
		return err
	}
	c, err := acceptCallConn(messages)
	if err != nil {
		return err
	}
	s := &imageServer{
		socket:    messages,
		regions:   map[int][]byte{},
		ioLimiter: inflight.FromContext(context.Background()),
	}
	s.fileBuffers.New = func() any { return new(bytes.Buffer) }
	serveCalls(context.Background(), c, func(call ImageCall) {
		if result, err := s.dispatch(call); err != nil {
			c.sendFailure(Failure{Error: truncate(err.Error()), Kind: "value"})
		} else {
			c.send(resultAnswer, append(result, appendInt64s(nil, int64(pace.CPUTime())))...)
		}
	})
	return nil
}

// dispatch performs the operation that c requests. It returns the response body as a list of buffers to be
// concatenated.
func (s *imageServer) dispatch(c ImageCall) ([][]byte, error) {
	switch {
	case c.Share != nil:
		requests, err := inflight.New(c.Share.Readers)
		if err != nil {
			return nil, err
		}
		s.ioLimiter = requests
		return nil, c.Share.setGOMAXPROCS()
	case c.Plan != nil:
		count, why := c.Plan.Supported()
		plan := Plan{Count: count, Shape: (*c.Plan)[:count].Shape()}
		if why != nil {
			plan.Reason = why.Error()
		}
		text, err := json.Marshal(plan)
		return [][]byte{text}, err
	case c.Photos != nil:
		return s.decodeJPEGs(c.Photos)
	case c.Files != nil:
		return s.runFiles(c.Files)
	case c.Raw != nil:
		return s.runRaw(c.Raw)
	case c.Deferred != nil:
		return s.runDeferred(c.Deferred)
	}
	return nil, errUnknownCall
}

// recoverInto recovers from a panic and stores it in *err, so that Python can fall back to processing the image
// itself. It must be called with defer.
func recoverInto(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("panic: %v", cause)
	}
}

// setGOMAXPROCS undoes the GOMAXPROCS=1 setting that the process was started with, and then limits the process to its
// share of the available cores.
func (s Share) setGOMAXPROCS() error {
	if err := os.Setenv("GOMAXPROCS", s.Chosen); err != nil {
		return err
	}
	if chosen, err := strconv.Atoi(s.Chosen); err == nil && chosen > 0 {
		runtime.GOMAXPROCS(chosen)
	} else {
		runtime.SetDefaultGOMAXPROCS()
	}
	runtime.GOMAXPROCS(s.coresPerProcess(runtime.NumCPU()))
	return nil
}

// coresPerProcess returns the number of cores that one image process may use: the rank's cores divided by s.Readers,
// rounded up. cpus is the number of CPUs that the process may run on.
func (s Share) coresPerProcess(cpus int) int {
	return 1 + (cores.Share(s.LocalRanks, s.RanksOnCores, cpus)-1)/max(1, s.Readers)
}

// resolveRange returns the slice of shared memory that b refers to. If the region is not mapped yet, it first
// receives the file descriptor, which Python always sends before a call that uses the region.
func (s *imageServer) resolveRange(b ByteRange) ([]byte, error) {
	if b.Size == 0 {
		return nil, nil
	}
	for s.regions[b.Memory] == nil {
		m, err := s.socket.receive()
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		if len(m) != 2 || m[0] != shareMessage {
			return nil, fmt.Errorf("feed: internal error: Python did not send shared memory region %d", b.Memory)
		}
		fd, err := s.socket.takeDescriptor()
		if err != nil {
			return nil, err
		}
		if s.regions[int(m[1])], err = mapShared(fd); err != nil {
			return nil, fmt.Errorf("feed: failed to map shared memory received from Python: %w", err)
		}
	}
	memory := s.regions[b.Memory]
	if b.Offset < 0 || b.Size < 0 || b.Size > len(memory)-b.Offset {
		return nil, fmt.Errorf("feed: internal error: %d bytes at offset %d are "+
			"out of bounds for shared memory region %d (%d bytes)", b.Size, b.Offset, b.Memory, len(memory))
	}
	return memory[b.Offset:][:b.Size], nil
}
