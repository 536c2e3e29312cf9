package wire

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func encodeMessage(t testing.TB, m Message) []byte {
	var b bufferConn
	if err := (&Link{Conn: &b}).Send(m); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// bufferConn is a net.Conn that reads from and writes to an in-memory buffer.
type bufferConn struct {
	bytes.Buffer
	net.Conn
}

func (b *bufferConn) Read(p []byte) (int, error)       { return b.Buffer.Read(p) }
func (b *bufferConn) Write(p []byte) (int, error)      { return b.Buffer.Write(p) }
func (b *bufferConn) SetWriteDeadline(time.Time) error { return nil }

func TestMessageRoundTrip(t *testing.T) {
	for _, m := range []Message{
		{Kind: "leave"},
		{Kind: "hello", Version: 1, Size: 4, Rank: 3, Host: "node", PID: 7, Token: bytes.Repeat([]byte{7}, 32)},
		{Kind: "value", Key: strings.Repeat("\x00", MaxKey), Value: make([]byte, MaxValue)},
		{Kind: "failed", Rank: 1, Words: strings.Repeat("\n", MaxErrorText)},
	} {
		text := encodeMessage(t, m)
		if got, err := Read(bytes.NewReader(text), MaxMessage); err != nil || fmt.Sprint(got) != fmt.Sprint(m) {
			t.Errorf("message %.100s did not round-trip (error %v)", fmt.Sprint(m), err)
		}
		for n := range min(len(text), 50) {
			if _, err := Read(bytes.NewReader(text[:n]), MaxMessage); err == nil {
				t.Errorf("%.100s: no error after %d bytes", fmt.Sprint(m), n)
			}
		}
	}
}

// The write deadline that Send sets must not affect later writes to the connection.
func TestSendClearsWriteDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		go io.Copy(io.Discard, theirs)
		defer ours.Close()
		if err := (&Link{Conn: ours}).Send(Message{Kind: "connect"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * MessageTimeout)
		if _, err := ours.Write([]byte{1}); err != nil {
			t.Error(err)
		}
	})
}

func FuzzRead(f *testing.F) {
	for _, m := range []Message{{}, {Kind: "hello", Token: []byte{1}}, {Kind: "failed", Rank: -1, Words: "x"}} {
		text := encodeMessage(f, m)
		f.Add(text)
	}
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		m, err := Read(bytes.NewReader(text), MaxHello)
		if err != nil {
			return
		}
		n := binary.BigEndian.Uint32(text)
		if n > MaxHello || len(text) < 4+int(n) {
			t.Fatalf("%d bytes of %d were read", len(text), n)
		}
		again := encodeMessage(t, m)
		if got, err := Read(bytes.NewReader(again), MaxMessage); err != nil || fmt.Sprint(got) != fmt.Sprint(m) {
			t.Errorf("%+v, then %+v, %v", m, got, err)
		}
	})
}

func TestSanitizeErrorText(t *testing.T) {
	long := strings.Repeat("é", MaxErrorText)
	for _, c := range []struct{ text, want string }{
		{"disk full", "disk full"},
		{"", "no reason given"},
		{"two\nlines", "two\nlines"},
		{"a\xffb", "a\uFFFDb"},
		{long, long[:MaxErrorText] + " …"},
		{"x" + long, "x" + long[:MaxErrorText-2] + " …"},
	} {
		if got := SanitizeErrorText(c.text); got != c.want {
			t.Errorf("%.20q: %.20q of %d bytes, want %.20q of %d", c.text, got, len(got), c.want, len(c.want))
		}
	}
}
