//go:build unix

package feed

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// newMessageSocketPair returns the Go end and the Python end of a connected message socket.
func newMessageSocketPair(t *testing.T) (ours *messageSocket, python *net.UnixConn) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	ours, err = newMessageSocket(pair[0])
	python, other := newUnixConn(pair[1])
	if err := errors.Join(err, other); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ours.conn.Close()
		python.Close()
	})
	return ours, python
}

// Each file descriptor is received with the message that it was sent with, even if frames are split at arbitrary
// offsets. A message that starts with an odd number carries a file of that size, which identifies the descriptor.
func TestFileDescriptorsArriveWithTheirMessages(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var messages [][]int64
	for i := range 600 {
		message := make([]int64, 1+random.IntN([]int{10, 200, maxFrame/8 - 1}[i%3]))
		for k := range message {
			message[k] = int64(i + k)
		}
		messages = append(messages, message)
	}
	ours, python := newMessageSocketPair(t)
	sent := make(chan error, 1)
	go func() {
		var errs error
		for _, message := range messages {
			errs = errors.Join(errs, sendInPieces(python, message, 1+random.IntN(8*len(message)+8)))
		}
		sent <- errors.Join(errs, python.Close())
	}()
	count := 0
	for message, err := range ours.all() {
		if err != nil || !slices.Equal(message, messages[count]) {
			t.Fatalf("message %d is %v, %v", count, message, err)
		}
		count++
		if message[0]%2 == 0 {
			continue
		}
		var info unix.Stat_t
		fd, err := ours.takeDescriptor()
		if err := errors.Join(err, unix.Fstat(fd, &info), unix.Close(fd)); err != nil || info.Size != message[0] {
			t.Fatalf("message %d has a file of %d bytes, %v", message[0], info.Size, err)
		}
	}
	if err := <-sent; err != nil || count != len(messages) {
		t.Errorf("received %d messages, want %d; send error: %v", count, len(messages), err)
	}
	if _, err := ours.takeDescriptor(); !errors.Is(err, errNoDescriptor) {
		t.Errorf("a descriptor is left: %v", err)
	}
}

// sendInPieces sends message in two writes, split at byte splitAt. If message[0] is odd, it attaches the descriptor
// of a file of that size.
func sendInPieces(conn *net.UnixConn, message []int64, splitAt int) error {
	frame := encodeFrame(message...)
	var rights []byte
	if message[0]%2 == 1 {
		file, err := createUnlinkedFile(new(tempFileName))
		if err != nil {
			return err
		}
		defer file.Close()
		if err := file.Truncate(message[0]); err != nil {
			return err
		}
		rights = unixRights(int(file.Fd()))
	}
	sent, _, err := conn.WriteMsgUnix(frame[:splitAt], rights, nil)
	for errors.Is(err, unix.EMSGSIZE) {
		sent, _, err = conn.WriteMsgUnix(frame[:splitAt], rights, nil)
	}
	if err == nil {
		_, err = conn.Write(frame[sent:])
	}
	return err
}

// FuzzMessages checks that the messages decoded from arbitrary bytes re-encode to a prefix of those bytes, and that
// an invalid frame length is an error.
func FuzzMessages(f *testing.F) {
	f.Add(slices.Concat(encodeFrame(1, 2, 3), encodeFrame(4)))
	f.Add(encodeFrame(1, 2)[:20])
	f.Add(encodeFrame())
	f.Add(encodeFrame(make([]int64, maxFrame/8)...))
	f.Add(appendInt64s(nil, 9, 1, 1))
	f.Add(appendInt64s(nil, -8, 1))
	f.Fuzz(func(t *testing.T, sent []byte) {
		ours, python := newMessageSocketPair(t)
		go func() {
			_, _ = python.Write(sent) // may fail, because the reader stops at its first error
			python.Close()
		}()
		data := sent
		for {
			message, err := ours.receive()
			if err != nil {
				length := decodeInt64s(data[:min(len(data), lengthSize)])
				isWrong := len(length) == 1 && (length[0] <= 0 || length[0]%8 != 0 || length[0] >= maxFrame)
				if errors.Is(err, io.EOF) == isWrong {
					t.Fatalf("receive returned error %v with %v unread; want io.EOF: %t", err, data, !isWrong)
				}
				return
			}
			rest, found := bytes.CutPrefix(data, encodeFrame(message...))
			if !found || len(message) == 0 {
				t.Fatalf("received %v, want a non-empty message from the start of %v", message, data)
			}
			data = rest
		}
	})
}

// Freeing a buffer must not block while the arena is sending new shared memory to Python. Otherwise the processes
// could deadlock, because Python may not read until Go has consumed its request to free the buffer.
func TestArenaPutDoesNotBlockWhileSendingMemory(t *testing.T) {
	sharing, read := make(chan struct{}), make(chan struct{})
	a := &arena{TempFile: new(tempFileName), buffers: map[*byte]*buffer{}, classes: map[int]*sizeClass{}, Share: func(int, int, int) error { return nil }}
	small, err := a.Get(1)
	if err != nil {
		t.Fatal(err)
	}
	a.Share = func(int, int, int) error {
		close(sharing)
		<-read
		return nil
	}
	go func() {
		<-sharing
		a.Put(small)
		close(read)
	}()
	large, err := a.Get(1 << 20)
	if err != nil || a.Number(large) != 31 {
		t.Fatalf("Get returned buffer %d and error %v, want buffer 31", a.Number(large), err)
	}
}

func TestPortableSharedMemoryRemovesTempFile(t *testing.T) {
	folder := t.TempDir()
	t.Setenv(portable.Variable, "1")
	var other []byte
	memory, _, err := allocSharedMemory(&tempFileName{path: folder + "/name"}, 100, func(fd int) (err error) {
		if fd, err = unix.Dup(fd); err == nil {
			other, err = mapShared(fd)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	memory[99] = 7
	if names, err := os.ReadDir(folder); err != nil || len(names) > 0 || other[99] != 7 {
		t.Errorf("the folder has %v, the other mapping has %d, error %v; want no files and 7", names, other[99], err)
	}
	t.Setenv("TMPDIR", folder+"/missing")
	if _, _, err := allocSharedMemory(new(tempFileName), 100, nil); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("with a missing TMPDIR: got error %v, want os.ErrNotExist", err)
	}
}
