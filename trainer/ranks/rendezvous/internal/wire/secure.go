package wire

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net"
)

// Secrets authenticate the ranks of a run to each other.
//
// TLS encrypts the connection, but its certificates are self-signed and
// identify nobody. So each side sends a proof for each secret: an HMAC, keyed
// by the secret, of its role and of a value that only the two ends of this TLS
// connection know. A proof is useless on another connection and does not reveal
// the secret. But its receiver can guess secrets offline, so they must be long
// and random.
type Secrets struct {
	Run   string // from the file of World.File, or ""
	Token string // World.Token
}

// The roles of the two ends of a connection.
const (
	member = "rank"
	zero   = "rank 0"
)

// Prove adds rank 0's proofs to its answer.
func (s Secrets) Prove(l *Link, answer Message) Message { return s.prove(l, zero, answer) }

// Check reports whether a rank's hello has a valid proof of each of the two secrets.
func (s Secrets) Check(l *Link, hello Message) (run, token bool) { return s.check(l, member, hello) }

func (s Secrets) prove(l *Link, role string, m Message) Message {
	m.Run, m.Token = l.proof(s.Run, "run", role), l.proof(s.Token, "token", role)
	return m
}

func (s Secrets) check(l *Link, role string, m Message) (run, token bool) {
	return hmac.Equal(m.Run, l.proof(s.Run, "run", role)), hmac.Equal(m.Token, l.proof(s.Token, "token", role))
}

func (l *Link) proof(secret, of, role string) []byte {
	h := hmac.New(sha256.New, []byte(secret))
	fmt.Fprintf(h, "%s, %s\n", of, role)
	h.Write(l.session)
	return h.Sum(nil)
}

// protocol makes TLS connections of other programs fail.
var protocol = []string{fmt.Sprint("shardfeed-rendezvous/", Version)}

// Certificate returns a new certificate for [Accept].
func Certificate() (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: big.NewInt(1)}, &x509.Certificate{}, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

// Accept performs the TLS handshake on rank 0. It fails if the other side uses
// another protocol, or after [MessageTimeout]. The caller closes c.
func Accept(c net.Conn, cert tls.Certificate) (*Link, error) {
	ctx, cancel := context.WithTimeout(context.Background(), MessageTimeout)
	defer cancel()
	return secure(ctx, tls.Server(c, &tls.Config{Certificates: []tls.Certificate{cert}, MinVersion: tls.VersionTLS13, NextProtos: protocol, SessionTicketsDisabled: true}))
}

// connect performs the TLS handshake on the other ranks.
func connect(ctx context.Context, c net.Conn) (*Link, error) {
	return secure(ctx, tls.Client(c, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13, NextProtos: protocol}))
}

// secure performs a TLS handshake.
func secure(ctx context.Context, c *tls.Conn) (*Link, error) {
	if err := c.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	state := c.ConnectionState()
	if state.NegotiatedProtocol != protocol[0] {
		return nil, fmt.Errorf("%w: the TLS peer did not negotiate protocol %s", ErrForeign, protocol[0])
	}
	session, err := state.ExportKeyingMaterial("EXPORTER-shardfeed-rendezvous", nil, 32)
	return &Link{Conn: abrupt{c}, session: session}, err
}

// abrupt is a TLS connection whose Close returns at once. That of tls.Conn can
// take seconds if the other side doesn't read.
type abrupt struct{ *tls.Conn }

func (c abrupt) Close() error { return c.NetConn().Close() }

// Handshake sends hello and returns rank 0's answer. If the answer has no valid
// proofs, Handshake returns a rejection instead.
func (l *Link) Handshake(hello Message, s Secrets) (Message, error) {
	if err := l.Send(s.prove(l, member, hello)); err != nil {
		return Message{}, err
	}
	answer, err := Read(l, MaxMessage)
	if err != nil {
		return Message{}, err
	}
	switch run, token := s.check(l, zero, answer); {
	case !run:
		return Message{Kind: "stranger", Words: OtherRun}, nil
	case !token:
		return Message{Kind: "refused", Words: OtherToken}, nil
	}
	return answer, nil
}

// The reasons for a rejection if a proof is invalid.
const (
	OtherRun   = "the joining rank belongs to a different run"
	OtherToken = "the shared secret does not match; " +
		"set the same SHARDFEED_TOKEN on all ranks (or the same SHARDFEED_RDZV_SECRET for shardfeed launch on " +
		"all nodes), and use a separate port or file for each run"
)

// ErrSilent is the error of Dial if the other side does not answer.
var ErrSilent = errors.New("the process at rank 0's address accepted the connection but did not respond")

// Dial connects to rank 0 and returns the result of [Link.Handshake]. Its error
// may be ErrForeign or ErrSilent. Only ctx limits how long it waits: the
// listener may be open long before rank 0 answers.
func Dial(ctx context.Context, addr string, hello Message, s Secrets) (*Link, Message, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, Message{}, err
	}
	stop := context.AfterFunc(ctx, func() { c.Close() })
	l, err := connect(ctx, Tune(c))
	var answer Message
	if err == nil {
		answer, err = l.Handshake(hello, s)
	}
	if open := stop(); err != nil || !open {
		c.Close()
		return nil, Message{}, classify(err)
	}
	return l, answer, nil
}

// classify returns ErrForeign if the other side uses another protocol, and
// otherwise ErrSilent.
func classify(err error) error {
	var record tls.RecordHeaderError
	remote := new(net.OpError)
	switch {
	case errors.Is(err, ErrForeign):
		return err
	case errors.As(err, &record):
		return fmt.Errorf("%w: expected a TLS handshake, but the response starts with %.40q", ErrForeign, record.RecordHeader[:])
	case errors.As(err, &remote) && remote.Op == "remote error": // a TLS alert
		return fmt.Errorf("%w: %w", ErrForeign, remote.Err)
	}
	return ErrSilent
}
