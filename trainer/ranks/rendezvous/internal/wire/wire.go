// Package wire implements the protocol between rank 0 and the other ranks.
package wire

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/printable"
)

// Message is a message of the protocol: its length in 4 bytes, big-endian, and
// JSON.
//
// A rank sends to rank 0:
//
//	hello    Version, Size, Run, Token, and the rank's Rank, Host, PID
//	connect  like hello, with Pass: opens a further connection of a rank that has joined
//	set      Key, Value
//	get      ID, Key
//	fail     Words: why the rank fails; Late
//	expired  Words: how long the rank has waited for the others to join
//	leave
//
// Rank 0 sends to a rank, with Run and Token in its first answer:
//
//	accepted Host and PID of rank 0, Pass; the rank then waits for start
//	refused  Words: why the rank cannot join
//	stranger Words: rank 0 belongs to another run
//	start    Host and PID of rank 0: all ranks have joined
//	value    ID, Key, Value: answers get once the key is set
//	failed   Rank, Host, PID, Words, Late: the first rank that has failed
type Message struct {
	Kind, Host, Key, Words   string `json:",omitempty"`
	Pass                     string `json:",omitempty"` // a secret of this rank and rank 0
	Version, Size, Rank, PID int    `json:",omitempty"`
	Late                     int    `json:",omitempty"` // 1 + the rank at fault, if it is not Rank; else 0
	ID                       uint64 `json:",omitempty"` // number of a get
	Run, Token, Value        []byte `json:",omitempty"` // Run and Token are proofs: see [Secrets]
}

// Version is the version of the protocol.
const Version = 2

// Limits in bytes.
const (
	MaxKey     = 1 << 10
	MaxValue   = 1 << 20
	MaxWords   = 4 << 10
	MaxHello   = 4 << 10
	MaxMessage = 2 << 20 // fits a value in base64 and an escaped key
)

// MessageTimeout is how long the other side may take to read a message, and a
// new connection to send hello.
const MessageTimeout = 5 * time.Second

// DeadTimeout is after how long a machine that doesn't answer counts as dead.
const DeadTimeout = 8 * time.Second

// ErrorText makes the text of an error valid for a message: UTF-8, not empty
// and not too long.
func ErrorText(text string) string {
	text = strings.ToValidUTF8(cmp.Or(text, "no reason given"), "\uFFFD")
	if len(text) > MaxWords {
		text = strings.ToValidUTF8(text[:MaxWords], "") + " …"
	}
	return text
}

// ErrForeign is the error of Read if the other side uses another protocol.
var ErrForeign = errors.New("invalid rendezvous protocol message")

// Read reads a message. It rejects one of more than limit bytes without reading
// it.
func Read(r io.Reader, limit uint32) (m Message, err error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return m, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > limit {
		return m, fmt.Errorf("%w: message size %d exceeds the limit of %d bytes", ErrForeign, n, limit)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(r, body); err != nil {
		return m, err
	}
	if err := json.Unmarshal(body, &m); err != nil {
		return m, fmt.Errorf("%w: %w", ErrForeign, err)
	}
	m.Host, m.Words = printable.Line(m.Host), printable.Text(m.Words) // they may be printed on a terminal
	return m, nil
}

// Link is a connection on which several goroutines may send.
type Link struct {
	net.Conn
	session []byte // a secret of this connection; nil within a process
	mu      sync.Mutex
}

// Send sends a message. If the other side doesn't read it in time, Send closes
// the connection.
func (l *Link) Send(m Message) error { return l.Answer(func() Message { return m }) }

// Answer sends the message that f returns, before any message that others send
// while f runs.
func (l *Link) Answer(f func() Message) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	body, err := json.Marshal(f())
	if err != nil {
		return err
	}
	l.SetWriteDeadline(time.Now().Add(MessageTimeout))
	if _, err := l.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)); err != nil {
		l.Close()
		return err
	}
	l.SetWriteDeadline(time.Time{}) // the connection may have other uses later
	return nil
}

// Tune makes a connection fail if the other machine is dead or unreachable. A
// stopped process doesn't count as dead, since its machine still answers.
func Tune(c net.Conn) net.Conn {
	if tcp, ok := c.(*net.TCPConn); ok {
		tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: DeadTimeout - 5*time.Second, Interval: time.Second, Count: 5})
		userTimeout(tcp, DeadTimeout)
	}
	return c
}
