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

// Secrets holds the shared secrets with which the ranks of a run authenticate each other.
//
// TLS encrypts the connection, but its self-signed certificate provides no authentication. Each side therefore sends
// a proof for each secret: an HMAC, keyed by the secret, over the sender's role and keying material exported from the
// TLS session. A proof cannot be replayed on another connection and does not reveal the secret. It does allow offline
// guessing, however, so secrets must be long and random.
type Secrets struct {
	Run   string // the secret that rank 0 published with its address, or else World.Job
	Token string // the value of World.Token
}

// Role labels that distinguish the client's authentication proofs from the server's.
const (
	roleClient = "rank"
	roleServer = "rank 0"
)

// Prove returns rank 0's handshake reply with HMAC proofs added, which show that it knows both secrets.
func (s Secrets) Prove(l *Link, reply Message) Message { return s.prove(l, roleServer, reply) }

// Check verifies the HMAC proofs in a client's hello message, and reports whether they match s.Run and s.Token,
// respectively.
func (s Secrets) Check(l *Link, hello Message) (runOK, tokenOK bool) {
	return s.check(l, roleClient, hello)
}

func (s Secrets) prove(l *Link, role string, m Message) Message {
	m.Run, m.Token = l.proof(s.Run, "run", role), l.proof(s.Token, "token", role)
	return m
}

func (s Secrets) check(l *Link, role string, m Message) (runOK, tokenOK bool) {
	return hmac.Equal(m.Run, l.proof(s.Run, "run", role)), hmac.Equal(m.Token, l.proof(s.Token, "token", role))
}

func (l *Link) proof(secret, label, role string) []byte {
	h := hmac.New(sha256.New, []byte(secret))
	fmt.Fprintf(h, "%s, %s\n", label, role)
	h.Write(l.session)
	return h.Sum(nil)
}

// alpnProtocols is the ALPN protocol list. It makes TLS handshakes with unrelated programs fail.
var alpnProtocols = []string{fmt.Sprint("shardfeed-rendezvous/", Version)}

// Certificate generates a self-signed TLS certificate for use with [Accept].
func Certificate() (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: big.NewInt(1)}, &x509.Certificate{}, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

// Accept performs the server side of the TLS handshake on c. It fails if the peer uses a different protocol or takes
// longer than [MessageTimeout]. The caller must close c.
func Accept(c net.Conn, cert tls.Certificate) (*Link, error) {
	ctx, cancel := context.WithTimeout(context.Background(), MessageTimeout)
	defer cancel()
	return handshakeTLS(ctx, tls.Server(c, &tls.Config{
		Certificates:           []tls.Certificate{cert},
		MinVersion:             tls.VersionTLS13,
		NextProtos:             alpnProtocols,
		SessionTicketsDisabled: true,
	}))
}

// connect performs the client side of the TLS handshake on c.
func connect(ctx context.Context, c net.Conn) (*Link, error) {
	return handshakeTLS(ctx, tls.Client(c, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13, NextProtos: alpnProtocols}))
}

// handshakeTLS runs the TLS handshake on c, verifies the negotiated protocol, and wraps c in a Link.
func handshakeTLS(ctx context.Context, c *tls.Conn) (*Link, error) {
	if err := c.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	state := c.ConnectionState()
	if state.NegotiatedProtocol != alpnProtocols[0] {
		return nil, fmt.Errorf("%w: the TLS peer did not negotiate protocol %s", ErrProtocol, alpnProtocols[0])
	}
	session, err := state.ExportKeyingMaterial("EXPORTER-shardfeed-rendezvous", nil, 32)
	return &Link{Conn: fastCloseConn{c}, session: session}, err
}

// fastCloseConn is a TLS connection whose Close method closes the underlying socket directly. tls.Conn.Close can
// block for seconds if the peer is not reading.
type fastCloseConn struct{ *tls.Conn }

func (c fastCloseConn) Close() error { return c.NetConn().Close() }

// Handshake sends hello to rank 0 and returns the reply. If the reply does not prove knowledge of both secrets in s,
// Handshake returns a rejection message instead.
func (l *Link) Handshake(hello Message, s Secrets) (Message, error) {
	if err := l.Send(s.prove(l, roleClient, hello)); err != nil {
		return Message{}, err
	}
	answer, err := Read(l, MaxMessage)
	if err != nil {
		return Message{}, err
	}
	switch runOK, tokenOK := s.check(l, roleServer, answer); {
	case !runOK:
		return Message{Kind: "stranger", Words: ReasonWrongRun}, nil
	case !tokenOK:
		return Message{Kind: "refused", Words: ReasonWrongToken}, nil
	}
	return answer, nil
}

// Rejection messages for a peer that fails authentication.
const (
	ReasonWrongRun   = "the joining rank belongs to a different run"
	ReasonWrongToken = "the shared secret does not match; " +
		"set the same SHARDFEED_TOKEN, a long random value, on all machines (shardfeed launch prefers " +
		"SHARDFEED_RDZV_SECRET if that is set), and use a separate port or file for each run"
)

// ErrNoResponse is returned by Dial if the peer accepts the connection but does not respond.
var ErrNoResponse = errors.New("the process at rank 0's address accepted the connection but did not respond")

// Dial connects to rank 0 at addr, and returns the connection and the reply from [Link.Handshake]. Handshake failures
// are reported as ErrProtocol or ErrNoResponse. There is no timeout other than ctx, because the port may be open long
// before rank 0 starts responding.
func Dial(ctx context.Context, addr string, hello Message, s Secrets) (*Link, Message, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, Message{}, err
	}
	stop := context.AfterFunc(ctx, func() { c.Close() })
	l, err := connect(ctx, EnableKeepAlive(c))
	var answer Message
	if err == nil {
		answer, err = l.Handshake(hello, s)
	}
	if open := stop(); err != nil || !open {
		c.Close()
		return nil, Message{}, classifyHandshakeError(err)
	}
	return l, answer, nil
}

// classifyHandshakeError converts err to an error that wraps ErrProtocol if the peer speaks a different protocol, and
// to ErrNoResponse otherwise.
func classifyHandshakeError(err error) error {
	var record tls.RecordHeaderError
	remote := new(net.OpError)
	switch {
	case errors.Is(err, ErrProtocol):
		return err
	case errors.As(err, &record):
		return fmt.Errorf("%w: expected a TLS handshake, but the response starts with %.40q", ErrProtocol, record.RecordHeader[:])
	case errors.As(err, &remote) && remote.Op == "remote error": // a TLS alert
		return fmt.Errorf("%w: %w", ErrProtocol, remote.Err)
	}
	return ErrNoResponse
}
