// Package tcpstore implements a client for PyTorch's TCPStore, the key-value store that torchrun's agent provides to
// the ranks.
//
// Each request starts with a one-byte opcode. Integers are little-endian, and strings are prefixed with an 8-byte
// length.
package tcpstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
)

// Opcodes of the TCPStore requests that this client sends, and other protocol constants.
const (
	opSet      = 1 // followed by a key and a value; there is no reply
	opGet      = 3 // followed by a key; the reply is the value
	opWait     = 6 // followed by a count and that many keys; the reply is a 0 byte once all are set
	opValidate = 0 // followed by magic; must be the first request, and has no reply

	magic        = 0x3C85F7CE
	maxValueSize = 1 << 20
)

// Set sets the value of a key in the store at addr. It returns once the store has
// the value.
func Set(ctx context.Context, addr, key string, value []byte) error {
	return withConn(ctx, addr, func(c net.Conn) error {
		if _, err := c.Write(appendString(newRequest(opSet, key), string(value))); err != nil {
			return err
		}
		return waitForKey(c, key)
	})
}

// Get returns the value of key from the store at addr. It blocks until the key exists or ctx is done.
func Get(ctx context.Context, addr, key string) (value []byte, err error) {
	err = withConn(ctx, addr, func(c net.Conn) error {
		// The store drops a client that asks for a missing key.
		if err := waitForKey(c, key); err != nil {
			return err
		}
		if _, err := c.Write(newRequest(opGet, key)); err != nil {
			return err
		}
		var n uint64
		if err := binary.Read(c, binary.LittleEndian, &n); err != nil {
			return err
		}
		if n > maxValueSize {
			return fmt.Errorf("the value returned by the TCPStore is too large (%d bytes)", n)
		}
		value = make([]byte, n)
		_, err := io.ReadFull(c, value)
		return err
	})
	return value, err
}

// withConn connects to the TCPStore at addr and calls f with the connection. The connection is closed when f returns
// or ctx is done.
func withConn(ctx context.Context, addr string, f func(net.Conn) error) error {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if _, err = c.Write(binary.LittleEndian.AppendUint32([]byte{opValidate}, magic)); err == nil {
		err = f(c)
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, io.EOF):
		return fmt.Errorf("the TCPStore at %s closed the connection", addr)
	}
	return err
}

// waitForKey blocks until key exists in the store.
func waitForKey(c net.Conn, key string) error {
	message := binary.LittleEndian.AppendUint64([]byte{opWait}, 1)
	if _, err := c.Write(appendString(message, "/"+key)); err != nil {
		return err
	}
	var answer [1]byte
	if _, err := io.ReadFull(c, answer[:]); err != nil {
		return err
	}
	if answer[0] != 0 {
		return fmt.Errorf("unexpected TCPStore response to a wait request: expected 0, but got %d", answer[0])
	}
	return nil
}

// newRequest encodes an opcode followed by key. It prefixes the key with a slash, which distinguishes client keys
// from the TCPStore's internal keys.
func newRequest(opcode byte, key string) []byte { return appendString([]byte{opcode}, "/"+key) }

func appendString(b []byte, s string) []byte {
	return append(binary.LittleEndian.AppendUint64(b, uint64(len(s))), s...)
}
