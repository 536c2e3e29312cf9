//go:build unix

package feed

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"image"
	"image/png"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// imageClient simulates the Python client of ServeImages. It shares two pages of memory with the server: one for
// input and one for output.
type imageClient struct {
	*testing.T
	calls         *os.File
	input, output []byte
}

func startImageServer(t *testing.T) *imageClient {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pair[0]) // messages that were already sent remain readable
	calls, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(calls[1])
	if err := unix.Sendmsg(pair[0], encodeFrame(socketMessage), unixRights(calls[1]), nil, 0); err != nil {
		t.Fatal(err)
	}
	page := os.Getpagesize()
	memory, _, err := allocSharedMemory(new(tempFileName), 2*page, func(fd int) error {
		return unix.Sendmsg(pair[0], encodeFrame(shareMessage, 1), unixRights(fd), nil, 0)
	})
	if err != nil {
		t.Fatal(err)
	}
	c := &imageClient{t, os.NewFile(uintptr(calls[0]), "calls"), memory[:page], memory[page:]}
	served := make(chan error, 1)
	go func() { served <- ServeImages(pair[1], 0) }()
	awaitSocketAck(t, c.calls)
	t.Cleanup(func() {
		if err := errors.Join(c.calls.Close(), <-served, unix.Munmap(memory)); err != nil {
			t.Error(err)
		}
	})
	return c
}

// call sends a request to the image server, and returns the response's kind and payload. It checks and removes the
// CPU time at the end of a successful response.
func (c *imageClient) call(call ImageCall) (kind int64, answer []byte) {
	var head [2]int64
	if err := errors.Join(json.NewEncoder(c.calls).Encode(call), binary.Read(c.calls, binary.NativeEndian, &head)); err != nil {
		c.Fatal(err)
	}
	answer = make([]byte, head[1])
	if _, err := io.ReadFull(c.calls, answer); err != nil {
		c.Fatal(err)
	}
	if head[0] != resultAnswer {
		return head[0], answer
	}
	answer, computed := answer[:len(answer)-8], decodeInt64s(answer[len(answer)-8:])[0]
	if computed <= 0 || computed > int64(pace.CPUTime()) {
		c.Errorf("the process claims to have computed for %d ns", computed)
	}
	return head[0], answer
}

// newDecodeRequest returns a request to decode files, each given as a path (string) or as contents ([]byte). Each
// output row has space for a 3×2 RGB image.
func (c *imageClient) newDecodeRequest(files ...any) *FileImages {
	all := &FileImages{
		Transforms: []images.Recipe{{Ops: augment.List{augment.RandomHorizontalFlip{}, augment.ToBytes{}}, Strict: true}},
		Input:      ByteRange{1, 0, len(c.input)},
		Output:     ByteRange{1, len(c.input), len(c.output)},
		Shape:      augment.Shape{Form: augment.Bytes, Channels: 3, Height: 2, Width: 3},
		Fresh:      true,
	}
	input := c.input[:0]
	for i, file := range files {
		content, _ := file.([]byte)
		path, isPath := file.(string)
		input = append(append(input, content...), path...)
		all.Sizes = append(all.Sizes, len(content)+len(path))
		all.Paths = append(all.Paths, isPath)
		all.Transform = append(all.Transform, 0)
		all.Seeds = append(all.Seeds, uint64(i))
		all.Rows = append(all.Rows, i)
	}
	return all
}

func encodeGrayPNG(t *testing.T, width, height int, value byte) []byte {
	m := image.NewGray(image.Rect(0, 0, width, height))
	for i := range m.Pix {
		m.Pix[i] = value
	}
	var file bytes.Buffer
	if err := png.Encode(&file, m); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// Images of the expected size are decoded into shared memory. An image of a different size, and the error for an
// unreadable file, are returned in the response instead.
func TestServeImagesDecodesIntoSharedMemory(t *testing.T) {
	c := startImageServer(t)
	path, pipe := filepath.Join(t.TempDir(), "a.png"), filepath.Join(t.TempDir(), "pipe.png")
	if err := errors.Join(os.WriteFile(path, encodeGrayPNG(t, 3, 2, 7), 0o600), unix.Mkfifo(pipe, 0o600)); err != nil {
		t.Fatal(err)
	}
	kind, answer := c.call(ImageCall{Files: c.newDecodeRequest(path, encodeGrayPNG(t, 2, 2, 8), pipe, encodeGrayPNG(t, 3, 2, 9))})
	if kind != resultAnswer {
		t.Fatalf("the request failed: %s", answer)
	}
	const refusal = "the image must be a regular file no larger than 1 GiB"
	want := []int64{
		3, 2, 3, 1, 0, // written to shared memory
		3, 2, 2, 1, 12, // a different size, so its 12 bytes are attached
		0, 0, 0, -1, int64(len(refusal)), // the pipe, whose error message is attached
		3, 2, 3, 1, 0, // written to shared memory
	}
	if got := decodeInt64s(answer[:160]); !slices.Equal(got, want) {
		t.Fatalf("the image headers are %v, want %v", got, want)
	}
	if !bytes.HasPrefix(answer[192:], bytes.Repeat([]byte{8}, 12)) || !bytes.HasPrefix(answer[256:], []byte(refusal)) {
		t.Errorf("the attachments are %q, want the 2×2 image and %q", answer[192:], refusal)
	}
	rows := slices.Concat(bytes.Repeat([]byte{7}, 18), make([]byte, 36), bytes.Repeat([]byte{9}, 18), []byte{0})
	if !bytes.HasPrefix(c.output, rows) {
		t.Errorf("the rows are %v, want %v", c.output[:len(rows)], rows)
	}
}

func TestServeImagesRejectsInvalidDecodeRequests(t *testing.T) {
	c := startImageServer(t)
	for want, change := range map[string]func(*FileImages){
		"must have the same length":                func(j *FileImages) { j.Rows = nil },
		"transform index":                          func(j *FileImages) { j.Transform[0] = 1 },
		"bytes) of image 0 is out of range":        func(j *FileImages) { j.Sizes[0] = 1 << 30 },
		"the row is out of range for a buffer":     func(j *FileImages) { j.Rows[0] = 1 << 30 },
		"out of bounds for shared memory region 1": func(j *FileImages) { j.Output.Size++ },
		"did not send shared memory region":        func(j *FileImages) { j.Input.Memory = 2 },
	} {
		all := c.newDecodeRequest(encodeGrayPNG(t, 3, 2, 1))
		change(all)
		if kind, answer := c.call(ImageCall{Files: all}); kind != failureAnswer || !strings.Contains(string(answer), want) {
			t.Errorf("got %q, want an error with %q", answer, want)
		}
	}
}

func TestReaderProcessSetsGOMAXPROCS(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	runtime.SetDefaultGOMAXPROCS()
	for share, want := range map[Share]int{{}: runtime.GOMAXPROCS(0), {LocalRanks: 8, RanksOnCores: 8, Readers: 4, Chosen: "96"}: 3} {
		t.Setenv("GOMAXPROCS", "1")
		runtime.GOMAXPROCS(1)
		if err := share.setGOMAXPROCS(); err != nil || runtime.GOMAXPROCS(0) != want {
			t.Errorf("%+v gets %d cores and the error %v, want %d", share, runtime.GOMAXPROCS(0), err, want)
		}
	}
}

func TestCoresAreDividedAmongReaderProcesses(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(24))
	t.Setenv("GOMAXPROCS", "24")
	for readers, want := range map[int]int{0: 12, 1: 12, 4: 3, 5: 3, 16: 1} {
		if got := (Share{LocalRanks: 2, RanksOnCores: 2, Readers: readers}).coresPerProcess(24); got != want {
			t.Errorf("%d readers on 12 cores: %d for each, want %d", readers, got, want)
		}
	}
}
