package format

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// compressFromPipe returns a zstd frame that declares a window of 2^windowLog bytes, and no content size.
func compressFromPipe(t *testing.T, data []byte, windowLog byte) []byte {
	var frame bytes.Buffer
	z, err := zstd.NewWriter(&frame, zstd.WithWindowSize(1<<17), zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	_, err = z.Write(data)
	if err := errors.Join(err, z.Flush(), z.Close()); err != nil {
		t.Fatal(err)
	}
	frame.Bytes()[5] = (windowLog - 10) << 3
	return frame.Bytes()
}

func decompressZstd(file []byte) ([]byte, error) {
	z, err := newZstdReader(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		return nil, err
	}
	defer z.Close()
	return io.ReadAll(z)
}

func TestSmallZstdFileDoesNotAllocateItsWindow(t *testing.T) {
	text := bytes.Repeat([]byte("{\"a\":1}\n"), 50_000)
	skippable := []byte("\x50\x2a\x4d\x18\x02\x00\x00\x00ab")
	file := slices.Concat(skippable, compressFromPipe(t, text, 27), compressFromPipe(t, text, 30))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got, err := decompressZstd(file)
	runtime.ReadMemStats(&after)
	if err != nil || !bytes.Equal(got, slices.Concat(text, text)) {
		t.Errorf("got %d bytes and error %v, want %d bytes", len(got), err, 2*len(text))
	}
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 16<<20 {
		t.Errorf("allocated %d bytes", allocated)
	}
}

// Files that cannot be decoded at once are streamed, with the data that precedes an error.
func TestStreamedZstdFiles(t *testing.T) {
	zeros, noise := make([]byte, 3<<20), make([]byte, 700_000)
	rand.NewChaCha8([32]byte{}).Read(noise)
	small, large := compressFromPipe(t, []byte("abc"), 24), compressFromPipe(t, noise, 24)
	for name, test := range map[string]struct {
		file, want []byte
		err        error
	}{
		"output above the cap": {compressFromPipe(t, zeros, 20), zeros, nil},
		"growing windows":      {slices.Concat(compressFromPipe(t, zeros, 20), large, compressFromPipe(t, nil, 25)), slices.Concat(zeros, noise), nil},
		"padding":              {slices.Concat(small, make([]byte, 100)), []byte("abc"), nil},
		"truncated":            {slices.Concat(small, large[:20]), []byte("abc"), io.ErrUnexpectedEOF},
		"trailing text":        {slices.Concat(small, []byte("not a frame")), []byte("abc"), zstd.ErrMagicMismatch},
		"too large a window":   {compressFromPipe(t, []byte("abc"), 31), nil, errWindow},
	} {
		if got, err := decompressZstd(test.file); !errors.Is(err, test.err) || !bytes.Equal(got, test.want) {
			t.Errorf("%s: got %d bytes and error %v, want %d bytes and error %v", name, len(got), err, len(test.want), test.err)
		}
	}
}

// The window of a later frame is checked only if the reader finds the end of each earlier block and checksum.
func TestFrameReaderFindsTheLastWindow(t *testing.T) {
	file := slices.Concat(compressFromPipe(t, make([]byte, 1<<20), 20), compressFromPipe(t, []byte("abc"), 24), compressFromPipe(t, []byte("d"), 25))
	frames := &frameReader{in: bufio.NewReader(bytes.NewReader(file))}
	defer frames.endReservation()
	if got, err := io.ReadAll(frames); err != nil || !bytes.Equal(got, file) || frames.window != 1<<25 {
		t.Errorf("got %d of %d bytes, error %v and a window of %d bytes, want 32 MiB", len(got), len(file), err, frames.window)
	}
}
