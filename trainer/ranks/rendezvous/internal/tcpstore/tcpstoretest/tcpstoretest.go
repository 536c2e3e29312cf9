// Package tcpstoretest provides a minimal, unoptimized implementation of PyTorch's TCPStore server for tests.
package tcpstoretest

import (
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"
)

// Serve starts a TCPStore server and returns its address. The server is stopped when the test finishes.
func Serve(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &store{values: map[string]string{}}
	s.changed.L = &s.mu
	var conns sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		s.mu.Lock()
		s.isClosed = true
		for _, c := range s.conns {
			c.Close()
		}
		s.mu.Unlock()
		s.changed.Broadcast()
		conns.Wait()
	})
	conns.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			s.mu.Lock()
			s.conns = append(s.conns, c)
			s.mu.Unlock()
			conns.Go(func() {
				defer c.Close()
				defer func() { recover() }() // serve panics when the client closes the connection
				s.serve(c)
			})
		}
	})
	return l.Addr().String()
}

type store struct {
	mu       sync.Mutex
	changed  sync.Cond
	values   map[string]string
	conns    []net.Conn
	isClosed bool
}

func (s *store) serve(c net.Conn) {
	read := func(n uint64) []byte {
		b := make([]byte, n)
		if _, err := io.ReadFull(c, b); err != nil {
			panic(err)
		}
		return b
	}
	readUint64 := func() uint64 { return binary.LittleEndian.Uint64(read(8)) }
	readString := func() string { return string(read(readUint64())) }
	if string(read(5)) != "\x00\xce\xf7\x85\x3c" {
		return
	}
	for {
		switch read(1)[0] {
		case 1: // set
			key, value := readString(), readString()
			s.mu.Lock()
			s.values[key] = value
			s.mu.Unlock()
			s.changed.Broadcast()
		case 3: // get
			s.mu.Lock()
			value, found := s.values[readString()]
			s.mu.Unlock()
			if !found {
				return
			}
			c.Write(append(binary.LittleEndian.AppendUint64(nil, uint64(len(value))), value...))
		case 6: // wait
			for range readUint64() {
				key := readString()
				s.mu.Lock()
				for _, found := s.values[key]; !found && !s.isClosed; _, found = s.values[key] {
					s.changed.Wait()
				}
				s.mu.Unlock()
			}
			c.Write([]byte{0})
		default:
			return
		}
	}
}
