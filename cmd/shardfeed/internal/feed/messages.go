package feed

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// lengthSize is the size of the number with which a frame begins: the length of its message, in bytes.
	lengthSize = 8
	// maxFrame limits the frames from Python, so that each is written whole. The package comment says why.
	maxFrame = 32 << 10
)

var errNoDescriptor = errors.New("feed: message is missing a file descriptor; " +
	"check that the Python package and the shardfeed command are the same version")

// messageSocket is Go's end of the message socket. One goroutine receives, and any may send.
type messageSocket struct {
	conn *net.UnixConn

	buffer      []byte // for each read
	rights      []byte // for its control messages
	unread      []byte // the part of buffer that isn't decoded yet
	descriptors []int  // that have arrived, and that nobody has taken yet

	sending sync.Mutex
	frame   []byte // the last that was sent, for its memory
}

// newMessageSocket takes ownership of a socket.
func newMessageSocket(socket int) (*messageSocket, error) {
	conn, err := unixConn(socket)
	if err != nil {
		return nil, err
	}
	return &messageSocket{conn: conn, buffer: make([]byte, 2*maxFrame), rights: make([]byte, 256)}, nil
}

// all yields the messages from Python, until Python closes the socket.
func (s *messageSocket) all() iter.Seq2[[]int64, error] {
	return func(yield func([]int64, error) bool) {
		for {
			message, err := s.receive()
			if errors.Is(err, io.EOF) || !yield(message, err) || err != nil {
				return
			}
		}
	}
}

// receive returns the next message from Python, which isn't empty. It returns io.EOF if Python has closed the socket.
func (s *messageSocket) receive() ([]int64, error) {
	if err := s.fill(lengthSize); err != nil {
		return nil, err
	}
	length := binary.NativeEndian.Uint64(s.unread)
	if length == 0 || length%8 != 0 || length > maxFrame-lengthSize {
		return nil, fmt.Errorf("feed: invalid message length %d; "+
			"check that the Python package and the shardfeed command are the same version", length)
	}
	end := lengthSize + int(length)
	if err := s.fill(end); err != nil {
		return nil, err
	}
	message := decode(s.unread[lengthSize:end])
	s.unread = s.unread[end:]
	return message, nil
}

// fill reads until n bytes are unread.
func (s *messageSocket) fill(n int) error {
	for len(s.unread) < n {
		kept := copy(s.buffer, s.unread)
		read, rights, flags, _, err := s.conn.ReadMsgUnix(s.buffer[kept:], s.rights)
		if errors.Is(err, syscall.ECONNRESET) || errors.Is(err, io.EOF) {
			return io.EOF
		}
		var arrived []int
		if err == nil {
			arrived, err = descriptorsIn(s.rights[:rights], flags)
		}
		if err != nil {
			return fmt.Errorf("feed: failed to read from the socket: %w", err)
		}
		s.unread = s.buffer[:kept+read]
		s.descriptors = append(s.descriptors, arrived...)
	}
	return nil
}

// descriptor returns the descriptor of the last message, if that is of a kind that brings one. The caller owns it.
// Descriptors arrive in the order of their messages, and none later than its message.
func (s *messageSocket) descriptor() (int, error) {
	if len(s.descriptors) == 0 {
		return 0, errNoDescriptor
	}
	fd := s.descriptors[0]
	s.descriptors = s.descriptors[1:]
	return fd, nil
}

// send sends a message to Python.
func (s *messageSocket) send(message []byte) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	s.frame = appendFrame(s.frame[:0], message)
	_, err := s.conn.Write(s.frame)
	return err
}

// sendWith sends a message and a descriptor to Python.
func (s *messageSocket) sendWith(message []byte, fd int) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	s.frame = appendFrame(s.frame[:0], message)
	for {
		sent, _, err := s.conn.WriteMsgUnix(s.frame, rightsOf(fd), nil)
		if errors.Is(err, syscall.EMSGSIZE) { // macOS doesn't wait until a full socket has room for a descriptor
			time.Sleep(time.Millisecond)
			continue
		}
		if err == nil && sent < len(s.frame) {
			_, err = s.conn.Write(s.frame[sent:])
		}
		return err
	}
}

// appendFrame appends the length of a message, and the message.
func appendFrame(to, message []byte) []byte {
	return append(encode(to, int64(len(message))), message...)
}

// unixConn takes ownership of a socket. Package net waits in the runtime's poller. A blocking system
// call would keep a core from the pipeline's workers for some milliseconds.
func unixConn(socket int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(socket), "socket")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, fmt.Errorf("feed: %w", err)
	}
	unix, ok := conn.(*net.UnixConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("feed: cannot communicate with the Python process: file descriptor %d is not a Unix socket", socket), conn.Close())
	}
	return unix, nil
}
