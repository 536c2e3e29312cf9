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

// Message is a rendezvous protocol message. It is encoded as JSON, with a 4-byte big-endian length prefix.
// Kind determines which fields are set. Words holds human-readable text, such as an error message.
//
// Ranks send these kinds of messages to rank 0:
//
//	hello    Version, Size, Run, Token, and the rank's Rank, Host, PID
//	connect  like hello, with Pass: opens an additional connection for a rank that has joined
//	set      Key, Value
//	get      ID, Key
//	fail     Words: why the rank failed; Late
//	expired  Words: how long the rank has waited for the others to join
//	leave
//
// Rank 0 sends these kinds, and includes Run and Token in its first reply:
//
//	accepted Host and PID of rank 0, Pass; the rank then waits for start
//	refused  Words: why the rank cannot join
//	stranger Words: rank 0 belongs to another run
//	start    Host and PID of rank 0: all ranks have joined
//	value    ID, Key, Value: answers get once the key is set
//	failed   Rank, Host, PID, Words, Late: the first rank that has failed
type Message struct {
	Kind, Host, Key, Words   string `json:",omitempty"`
	Pass                     string `json:",omitempty"` // password that rank 0 issues to a rank for opening additional connections
	Version, Size, Rank, PID int    `json:",omitempty"`
	// The rank at fault plus one, or 0 to blame the rank that reports the failure.
	Late              int    `json:",omitempty"`
	ID                uint64 `json:",omitempty"` // sequence number of a "get" request
	Run, Token, Value []byte `json:",omitempty"` // Run and Token are authentication proofs; see [Secrets]
}

// Version is the version of the protocol.
const Version = 2

// Size limits for messages and their fields, in bytes.
const (
	MaxKey       = 1 << 10
	MaxValue     = 1 << 20
	MaxErrorText = 4 << 10
	MaxHello     = 4 << 10
	MaxMessage   = 2 << 20 // large enough for a base64-encoded value and an escaped key
)

// MessageTimeout is the timeout for sending a message, and for receiving the hello message on a new connection.
const MessageTimeout = 5 * time.Second

// DeadTimeout is how long a machine may be unresponsive before it is considered dead.
const DeadTimeout = 8 * time.Second

// SanitizeErrorText prepares an error string for sending in a Message. The result is non-empty, valid UTF-8, and
// truncated after MaxErrorText bytes.
func SanitizeErrorText(text string) string {
	text = strings.ToValidUTF8(cmp.Or(text, "no reason given"), "\uFFFD")
	if len(text) > MaxErrorText {
		text = strings.ToValidUTF8(text[:MaxErrorText], "") + " …"
	}
	return text
}

// ErrProtocol indicates that the peer does not speak the rendezvous protocol.
var ErrProtocol = errors.New("invalid rendezvous protocol message")

// Read reads one message from r. If the message is longer than limit bytes, Read returns an error without reading its
// body.
func Read(r io.Reader, limit uint32) (m Message, err error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return m, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > limit {
		return m, fmt.Errorf("%w: message size %d exceeds the limit of %d bytes", ErrProtocol, n, limit)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(r, body); err != nil {
		return m, err
	}
	if err := json.Unmarshal(body, &m); err != nil {
		return m, fmt.Errorf("%w: %w", ErrProtocol, err)
	}
	m.Host, m.Words = printable.Line(m.Host), printable.Text(m.Words) // these fields may be printed to a terminal
	return m, nil
}

// Link is a rendezvous connection on which multiple goroutines may send messages concurrently.
type Link struct {
	net.Conn
	session []byte // keying material exported from the TLS session; nil for in-process connections
	mu      sync.Mutex
}

// Send sends m. If the write fails or takes longer than MessageTimeout, Send closes the connection.
func (l *Link) Send(m Message) error { return l.SendFunc(func() Message { return m }) }

// SendFunc sends the message returned by f. It holds the write lock while f runs, so no other goroutine can send a
// message in between.
func (l *Link) SendFunc(f func() Message) error {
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
	l.SetWriteDeadline(time.Time{}) // the connection may later be used for other traffic
	return nil
}

// EnableKeepAlive configures a TCP connection to fail if the remote machine is down or unreachable for DeadTimeout,
// and returns c. A suspended process does not trigger this, because its kernel still responds.
func EnableKeepAlive(c net.Conn) net.Conn {
	if tcp, ok := c.(*net.TCPConn); ok {
		tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: DeadTimeout - 5*time.Second, Interval: time.Second, Count: 5})
		setUserTimeout(tcp, DeadTimeout)
	}
	return c
}
