// Package tcpstore is a client of PyTorch's TCPStore, in which torchrun's agent
// keeps values for the ranks.
//
// Numbers are little-endian. A request begins with a byte that says what it is.
// A text is its length in 8 bytes, and its bytes.
package tcpstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
)

// The requests that this client sends.
const (
	set      = 1 // key, value; no answer
	get      = 3 // key; the answer is the value
	wait     = 6 // number of keys, keys; the answer is a 0 once all are set
	validate = 0 // magic; no answer. It must come first.

	magic    = 0x3C85F7CE
	maxValue = 1 << 20
)

// Set sets the value of a key in the store at addr. It returns once the store has
// the value.
func Set(ctx context.Context, addr, key string, value []byte) error {
	return with(ctx, addr, func(c net.Conn) error {
		if _, err := c.Write(text(request(set, key), string(value))); err != nil {
			return err
		}
		return await(c, key)
	})
}

// Get returns the value of a key. If there is none yet, it waits until ctx ends.
func Get(ctx context.Context, addr, key string) (value []byte, err error) {
	err = with(ctx, addr, func(c net.Conn) error {
		// The store drops a client that asks for a missing key.
		if err := await(c, key); err != nil {
			return err
		}
		if _, err := c.Write(request(get, key)); err != nil {
			return err
		}
		var n uint64
		if err := binary.Read(c, binary.LittleEndian, &n); err != nil {
			return err
		}
		if n > maxValue {
			return fmt.Errorf("the value returned by the TCPStore is too large (%d bytes)", n)
		}
		value = make([]byte, n)
		_, err := io.ReadFull(c, value)
		return err
	})
	return value, err
}

// with calls f with a connection to the store, which it closes when ctx ends.
func with(ctx context.Context, addr string, f func(net.Conn) error) error {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if _, err = c.Write(binary.LittleEndian.AppendUint32([]byte{validate}, magic)); err == nil {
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

// await waits until the store has a key.
func await(c net.Conn, key string) error {
	message := binary.LittleEndian.AppendUint64([]byte{wait}, 1)
	if _, err := c.Write(text(message, "/"+key)); err != nil {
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

// request begins a request about a key. The keys of clients begin with a slash,
// unlike the store's own.
func request(kind byte, key string) []byte { return text([]byte{kind}, "/"+key) }

func text(b []byte, s string) []byte {
	return append(binary.LittleEndian.AppendUint64(b, uint64(len(s))), s...)
}
