package tcpstore

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/tcpstore/tcpstoretest"
)

func TestSetAndGet(t *testing.T) {
	addr := tcpstoretest.Serve(t)
	got := make(chan string)
	go func() {
		value, err := Get(t.Context(), addr, "late")
		if err != nil {
			t.Error(err)
		}
		got <- string(value)
	}()
	for key, value := range map[string]string{"empty": "", "a/b": "x", "long": strings.Repeat("y", 1<<16), "late": "z"} {
		if err := Set(t.Context(), addr, key, []byte(value)); err != nil {
			t.Error(err)
		}
		if got, err := Get(t.Context(), addr, key); err != nil || string(got) != value {
			t.Errorf("%s is %.20q, %v", key, got, err)
		}
	}
	if value := <-got; value != "z" {
		t.Errorf("a value that came late is %q", value)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	// On a busy machine, the deadline can expire while dialing, and the dialer's timer may fire before the context's.
	if value, err := Get(ctx, addr, "missing"); !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a missing value: %q, %v", value, err)
	}
}

// Get returns an error if the server's response is empty, truncated or in a different protocol. It rejects an
// oversized value without allocating memory for it.
func TestGetRejectsMalformedResponses(t *testing.T) {
	for answer, want := range map[string]string{
		"":                                     "closed the connection",
		"HTTP/1.1 400":                         "wait request: expected 0, but got 72",
		"\x00\xff\xff\xff\xff\xff\xff\xff\xff": "too large (18446744073709551615 bytes)",
		"\x00\x05\x00\x00\x00\x00\x00\x00\x00abc": "unexpected EOF",
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Write([]byte(answer))
			c.(*net.TCPConn).CloseWrite()
			var rest [1 << 10]byte
			for _, err := c.Read(rest[:]); err == nil; _, err = c.Read(rest[:]) {
			}
			c.Close()
		}()
		if value, err := Get(t.Context(), l.Addr().String(), "key"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("after %q: %q, %v, want %q", answer, value, err, want)
		}
	}
}
