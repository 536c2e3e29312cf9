package wire

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// startServer listens on a loopback port until the test ends, and calls serve for each connection. It returns the
// server's address.
func startServer(t *testing.T, serve func(net.Conn)) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				serve(c)
			}()
		}
	}()
	return l.Addr().String()
}

// fakeRank0Handler returns a connection handler that performs rank 0's side of the handshake with the secrets s. It
// calls onHello with each handshake message that it receives.
func fakeRank0Handler(t *testing.T, s Secrets, onHello func(Message)) func(net.Conn) {
	cert, err := Certificate()
	if err != nil {
		t.Fatal(err)
	}
	return func(c net.Conn) {
		l, err := Accept(c, cert)
		if err != nil {
			return
		}
		hello, err := Read(l, MaxHello)
		if err != nil {
			return
		}
		onHello(hello)
		if run, token := s.Check(l, hello); !run || !token {
			l.Send(Message{Kind: "refused"})
			return
		}
		l.Send(s.Prove(l, Message{Kind: "accepted", Words: "welcome"}))
		io.Copy(io.Discard, l)
	}
}

func contextWithTimeout(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), timeouts.Hang)
	t.Cleanup(cancel)
	return ctx
}

var (
	secrets = Secrets{Run: "run", Token: "token"}
	hello   = Message{Kind: "hello", Rank: 1}
)

// Dial returns an error and closes the connection if the server uses a different protocol, or does not respond before
// the context is canceled.
func TestDialFailsOnWrongProtocolOrNoResponse(t *testing.T) {
	for _, c := range []struct {
		answer string
		want   error
	}{
		{"HTTP/1.1 400 Bad Request\r\n\r\n", ErrProtocol},
		{"\x15\x03\x03\x00\x02\x02\x78", ErrProtocol}, // the TLS alert no_application_protocol
		{"", ErrNoResponse},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		addr := startServer(t, func(conn net.Conn) {
			conn.SetDeadline(time.Now().Add(timeouts.Hang))
			conn.Read(make([]byte, 1))
			if c.answer == "" {
				cancel()
			}
			io.WriteString(conn, c.answer)
			_, err := io.Copy(io.Discard, conn)
			ended <- err
		})
		if _, _, err := Dial(ctx, addr, hello, secrets); !errors.Is(err, c.want) {
			t.Errorf("%q: %v, want %v", c.answer, err, c.want)
		}
		if err := <-ended; errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%q: the connection stays open", c.answer)
		}
		cancel()
	}
}

// The handshake succeeds only if the client and the server prove that they know the same secrets. Dial does not trust
// an "accepted" reply without valid proofs.
func TestHandshakeRequiresMutualAuthentication(t *testing.T) {
	addr := startServer(t, fakeRank0Handler(t, secrets, func(Message) {}))
	if _, m, err := Dial(contextWithTimeout(t), addr, hello, secrets); err != nil || m.Kind != "accepted" || m.Words != "welcome" {
		t.Errorf("Dial with the correct secrets = %+v, %v, want it to be accepted", m, err)
	}
	// An attacker answers "accepted".
	cert, err := Certificate()
	if err != nil {
		t.Fatal(err)
	}
	var proof Message
	impostor := startServer(t, func(c net.Conn) {
		if l, err := Accept(c, cert); err == nil {
			theirs, _ := Read(l, MaxHello)
			answer := Message{Kind: "accepted", Words: "come in", Run: proof.Run, Token: proof.Token}
			if answer.Run == nil {
				answer.Run, answer.Token = theirs.Run, theirs.Token // echo the client's proofs
			}
			l.Send(answer)
			io.Copy(io.Discard, l)
		}
	})
	for _, c := range []struct {
		name, addr string
		Secrets
		want, words string
	}{
		{"another run", addr, Secrets{"other", "token"}, "stranger", ReasonWrongRun},
		{"no run", addr, Secrets{"", "token"}, "stranger", ReasonWrongRun},
		{"an impostor", impostor, secrets, "stranger", ReasonWrongRun},
		{"an impostor without a file", impostor, Secrets{Token: "token"}, "stranger", ReasonWrongRun},
	} {
		_, m, err := Dial(contextWithTimeout(t), c.addr, hello, c.Secrets)
		if err != nil || m.Kind != c.want || m.Words != c.words {
			t.Errorf("%s: Dial = %+v, %v, want a rejection for belonging to a different run", c.name, m, err)
		}
	}
}

// The authentication proofs in a handshake are bound to one TLS connection, so they can be neither replayed nor
// relayed by a man in the middle.
func TestHandshakeCannotBeReplayed(t *testing.T) {
	seen := make(chan Message, 10)
	addr := startServer(t, fakeRank0Handler(t, secrets, func(m Message) { seen <- m }))
	if _, m, err := Dial(contextWithTimeout(t), addr, hello, secrets); err != nil || m.Kind != "accepted" {
		t.Fatalf(`handshake reply = %+v, %v, want kind "accepted"`, m, err)
	}
	heard := <-seen
	l, _, err := Dial(contextWithTimeout(t), addr, hello, secrets)
	if err != nil {
		t.Fatal(err)
	}
	if run, token := secrets.Check(l, heard); run || token {
		t.Errorf("an old hello is taken for a new one: %t, %t", run, token)
	}
	// The man in the middle has a TLS connection to each side.
	cert, err := Certificate()
	if err != nil {
		t.Fatal(err)
	}
	middle := startServer(t, func(c net.Conn) {
		l, err := Accept(c, cert)
		if err != nil {
			return
		}
		theirs, err := Read(l, MaxHello)
		if err != nil {
			return
		}
		out, err := net.Dial("tcp", addr)
		if err != nil {
			return
		}
		defer out.Close()
		zero, err := connect(contextWithTimeout(t), out)
		if err == nil && zero.Send(theirs) == nil {
			if answer, err := Read(zero, MaxMessage); err == nil {
				l.Send(answer)
			}
		}
	})
	if _, m, err := Dial(contextWithTimeout(t), middle, hello, secrets); err != nil || m.Kind == "accepted" {
		t.Errorf("through a stranger: %+v, %v", m, err)
	}
}
