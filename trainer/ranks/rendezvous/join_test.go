package rendezvous

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// newHello returns the handshake message that rank w.Rank sends to rank 0.
func newHello(w World) wire.Message {
	return wire.Message{Kind: "hello", Version: wire.Version, Size: w.Size, Rank: w.Rank, Host: "host", PID: 4711}
}

// dialWhenListening retries until rank 0 accepts a TCP connection at w.Addr, and returns the connection.
func dialWhenListening(t *testing.T, w World) net.Conn {
	t.Helper()
	for ctx := testContext(t); ctx.Err() == nil; {
		if c, err := net.Dial("tcp", w.Addr); err == nil {
			t.Cleanup(func() { c.Close() })
			return c
		}
	}
	t.Fatalf("nobody listens at %s", w.Addr)
	return nil
}

// sendHello connects to rank 0 without calling Join, and sends the handshake message hello. It returns the connection
// and rank 0's reply.
func sendHello(t *testing.T, w World, hello wire.Message) (*wire.Link, wire.Message) {
	t.Helper()
	dialWhenListening(t, w).Close()
	l, m, err := wire.Dial(testContext(t), w.Addr, hello, wire.Secrets{Token: w.Token})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l, m
}

// mustReadMessage reads the next message from l, and fails the test if none arrives.
func mustReadMessage(t *testing.T, l *wire.Link) wire.Message {
	t.Helper()
	l.SetReadDeadline(time.Now().Add(timeouts.Hang))
	m, err := wire.Read(l, wire.MaxMessage)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// Rank 0 rejects a process with a wrong token, a wrong world size or a duplicate rank, and sends it the reason. The
// valid ranks can still join.
func TestRejectedRankReceivesReason(t *testing.T) {
	world := tcpWorlds(t, 3)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	l, m := sendHello(t, world[1], newHello(world[1]))
	if m.Kind != "accepted" {
		t.Fatalf(`handshake reply = %+v, want kind "accepted"`, m)
	}
	other := func(change func(*World)) World {
		w := world[2]
		change(&w)
		return w
	}
	for _, c := range []struct {
		name string
		w    World
		want string
	}{
		{"another token", other(func(w *World) { w.Token = "other" }), "rejected rank 2: the shared secret does not match; set the same SHARDFEED_TOKEN"},
		{"no token", other(func(w *World) { w.Token = "" }), "rejected rank 2: the shared secret does not match"},
		{"another world", other(func(w *World) { w.Size = 4 }), "rejected rank 2: the joining rank has world size 4, but rank 0 has world size 3"},
		{"the rank of another", other(func(w *World) { w.Rank = 1 }), "rejected rank 1: rank 1 has already joined from host (pid 4711)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := Join(testContext(t), c.w)
			if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), c.w.Addr) {
				t.Errorf("%v, want %q", err, c.want)
			}
		})
	}
	all := append(joinAll(testContext(t), world[2]), <-first...)
	for _, j := range all {
		if j.err != nil {
			t.Fatal(j.err)
		}
	}
	if m := mustReadMessage(t, l); m.Kind != "start" {
		t.Errorf("rank 1: %+v", m)
	}
	// A duplicate rank receives the reason even after all ranks have joined.
	if _, err := Join(testContext(t), world[2]); err == nil || !strings.Contains(err.Error(), "rank 2 has already joined") {
		t.Errorf("a late duplicate: %v", err)
	}
	l.Send(wire.Message{Kind: "leave"})
	closeAll(t, []*Store{all[0].Store, all[1].Store})
}

func TestInvalidHandshakeIsRejected(t *testing.T) {
	world := tcpWorlds(t, 2)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	for _, c := range []struct {
		change func(*wire.Message)
		want   string
	}{
		{func(m *wire.Message) { m.Version = 9 }, "uses protocol version 9, but rank 0 uses version 2"},
		{func(m *wire.Message) { m.Rank = 2 }, "rank 2 is out of range for world size 2"},
		{func(m *wire.Message) { m.Rank = -1 }, "rank -1 is out of range for world size 2"},
		{func(m *wire.Message) { m.Rank = 0 }, "rank 0 has already joined"},
		{func(m *wire.Message) { m.Size = 0 }, "the joining rank has world size 0, but rank 0 has world size 2"},
	} {
		asked := newHello(world[1])
		c.change(&asked)
		_, m := sendHello(t, world[1], asked)
		if m.Kind != "refused" || !strings.Contains(m.Words, c.want) {
			t.Errorf("%+v, want %q", m, c.want)
		}
	}
	last := joinAll(testContext(t), world[1])
	all := append(<-first, last...)
	for rank, j := range all {
		if j.err != nil {
			t.Fatalf("rank %d: %v", rank, j.err)
		}
	}
	closeAll(t, []*Store{all[0].Store, all[1].Store})
}

// Rank 0 closes connections that use the wrong protocol, such as HTTP, and the ranks can still join afterwards.
func TestConnectionsWithWrongProtocolAreClosed(t *testing.T) {
	world := tcpWorlds(t, 2)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	for name, text := range map[string][]byte{
		"HTTP":         []byte("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"),
		"TLS":          {22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3},
		"TCPStore":     {0, 206, 247, 133, 60, 3, 4, 0, 0, 0, 0, 0, 0, 0},
		"long":         {255, 255, 255, 255},
		"a bare hello": append([]byte{0, 0, 0, 16}, `{"Kind":"hello"}`...),
	} {
		c := dialWhenListening(t, world[0])
		if _, err := c.Write(text); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		c.SetReadDeadline(time.Now().Add(timeouts.Hang / 2))
		if n, err := c.Read(make([]byte, 1)); n != 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: %d bytes, %v, want the end", name, n, err)
		}
		c.Close()
	}
	silent, short := dialWhenListening(t, world[0]), dialWhenListening(t, world[0])
	short.Write([]byte{0, 0})
	last := joinAll(testContext(t), world[1])
	all := append(<-first, last...)
	for rank, j := range all {
		if j.err != nil {
			t.Fatalf("rank %d: %v", rank, j.err)
		}
	}
	// A rank that sends garbage is treated as dead. Idle connections do not delay Close.
	all[1].link.Write([]byte("GET / HTTP/1.1\r\n\r\n"))
	checkRankFailure(t, []*Store{all[0].Store}, 1, "")
	all[0].Close()
	for _, c := range []net.Conn{silent, short} {
		c.SetReadDeadline(time.Now().Add(timeouts.Hang))
		if n, err := c.Read(make([]byte, 1)); n != 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%d bytes, %v, want the end", n, err)
		}
	}
}

// manualDeadlineContext is a context that expires when the test closes done. Its Deadline method always returns a
// time 30 seconds in the future.
type manualDeadlineContext struct {
	context.Context
	done chan struct{}
}

func (e manualDeadlineContext) Deadline() (time.Time, bool) {
	return time.Now().Add(30 * time.Second), true
}
func (e manualDeadlineContext) Done() <-chan struct{} { return e.done }
func (e manualDeadlineContext) Err() error {
	select {
	case <-e.done:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

// If rank 0's deadline expires during Join, every connected rank gets an error that lists the missing ranks.
func TestJoinTimeoutListsMissingRanks(t *testing.T) {
	for _, c := range []struct {
		size    int
		present []int
		want    string
	}{
		{2, nil, "rank 1 (world size 2) did not join within 30s"},
		{4, []int{1}, "ranks 2, 3 (world size 4) did not join within 30s"},
		{4, []int{2, 3}, "rank 1 (world size 4) did not join within 30s"},
	} {
		world := tcpWorlds(t, c.size)
		ctx := manualDeadlineContext{t.Context(), make(chan struct{})}
		first := make(chan []joinResult)
		go func() { first <- joinAll(ctx, world[0]) }()
		dialWhenListening(t, world[0])
		var others []*wire.Link
		for _, rank := range c.present {
			l, m := sendHello(t, world[rank], newHello(world[rank]))
			if m.Kind != "accepted" {
				t.Fatalf(`handshake reply = %+v, want kind "accepted"`, m)
			}
			others = append(others, l)
		}
		close(ctx.done)
		if err := (<-first)[0].err; err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("rank 0 with %v: %v, want %q", c.present, err, c.want)
		}
		for i, l := range others {
			if m := mustReadMessage(t, l); m.Kind != "failed" || m.Rank != 0 || m.Words != c.want {
				t.Errorf("rank %d: %+v, want %q", c.present[i], m, c.want)
			}
		}
	}
}

// If rank 1's deadline expires during Join, both rank 0 and rank 1 get an error that lists the missing ranks.
func TestJoinTimeoutOnRank1ListsMissingRanks(t *testing.T) {
	world := tcpWorlds(t, 3)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	l, _ := sendHello(t, world[1], newHello(world[1]))
	l.Send(wire.Message{Kind: "expired", Words: "within 30s"})
	const want = "rank 2 (world size 3) did not join within 30s"
	if err := (<-first)[0].err; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("rank 0: %v", err)
	}
	if m := mustReadMessage(t, l); m.Kind != "failed" || m.Words != want {
		t.Errorf("rank 1: %+v", m)
	}
}

// If a rank disconnects or reports an error before all ranks have joined, the waiting ranks get an error that
// identifies it.
func TestRankFailureAbortsJoin(t *testing.T) {
	for _, words := range []string{"", "disk full"} {
		t.Run(words, func(t *testing.T) {
			world := tcpWorlds(t, 4)
			first := make(chan []joinResult)
			go func() { first <- joinAll(testContext(t), world[0]) }()
			one, _ := sendHello(t, world[1], newHello(world[1]))
			two, m := sendHello(t, world[2], newHello(world[2]))
			if m.Kind != "accepted" {
				t.Fatalf(`handshake reply = %+v, want kind "accepted"`, m)
			}
			if words != "" {
				one.Send(wire.Message{Kind: "fail", Words: words})
			} else {
				one.Close()
			}
			if m := mustReadMessage(t, two); m.Kind != "failed" || newRankError(m) != (RankError{Rank: 1, Host: "host", PID: 4711, Words: words}) {
				t.Errorf("rank 2: %+v", m)
			}
			err := (<-first)[0].err
			if failure, ok := errors.AsType[*RankError](err); !ok || failure.Rank != 1 || failure.Words != words {
				t.Errorf("rank 0: %v", err)
			}
		})
	}
}

// Canceling rank 0's context during Join makes all ranks fail with the cancellation cause.
func TestCanceledJoinFailsOnAllRanks(t *testing.T) {
	world := tcpWorlds(t, 3)
	ctx, cancel := context.WithCancelCause(t.Context())
	first := make(chan []joinResult)
	go func() { first <- joinAll(ctx, world[0]) }()
	l, _ := sendHello(t, world[1], newHello(world[1]))
	cancel(errors.New("interrupt signal received"))
	const want = "rank 2 (world size 3) did not join before rank 0 gave up: interrupt signal received"
	if m := mustReadMessage(t, l); m.Kind != "failed" || m.Rank != 0 || m.Words != want {
		t.Errorf("rank 1: %+v", m)
	}
	if err := (<-first)[0].err; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("rank 0: %v", err)
	}
	// Rank 0 is no longer listening.
	if _, err := Join(ctx, world[2]); err == nil || !strings.Contains(err.Error(), "rank 2 gave up connecting to rank 0 at "+world[2].Addr+": interrupt signal received") {
		t.Errorf("rank 2: %v", err)
	}
}

func TestJoinFailsIfRank0IsUnreachable(t *testing.T) {
	t.Parallel()
	world := tcpWorlds(t, 2)
	untilTimeout(t, func(ctx context.Context) error {
		_, err := Join(ctx, world[1])
		// The timeout in the message is not checked. It is the time that remained when Join started, which varies with
		// machine load.
		return checkMessage(err, "rank 1 could not connect to rank 0 at "+world[1].Addr+" within ", "refused",
			"MASTER_ADDR and MASTER_PORT, or the URL, are the same")
	})
}

func TestJoinSucceedsIfRank0StartsLast(t *testing.T) {
	world := tcpWorlds(t, 2)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[1]) }()
	last := joinAll(testContext(t), world[0])
	all := append(last, <-first...)
	for rank, j := range all {
		if j.err != nil {
			t.Fatalf("rank %d: %v", rank, j.err)
		}
	}
	closeAll(t, []*Store{all[0].Store, all[1].Store})
}

// If an unrelated server listens at rank 0's address, Join's error reports either the wrong protocol or the lack of a
// response.
func TestJoinDetectsUnrelatedServer(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		serve func(net.Conn)
		want  string
	}{
		{"HTTP", func(c net.Conn) { io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n") }, "cannot connect to rank 0 because another program is listening"},
		{"silent", func(c net.Conn) {}, "accepted the connection but did not respond"},
		{"hangs up, like a proxy for a rank 0 that starts late", func(c net.Conn) { c.Close() }, "accepted the connection but did not respond"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			go func() {
				for {
					conn, err := l.Accept()
					if err != nil {
						return
					}
					defer conn.Close()
					c.serve(conn)
				}
			}()
			untilTimeout(t, func(ctx context.Context) error {
				_, err := Join(ctx, World{Rank: 1, Size: 2, Addr: l.Addr().String()})
				return checkMessage(err, c.want)
			})
		})
	}
}

func TestJoinFailsIfPortIsInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = Join(testContext(t), World{Size: 2, Addr: l.Addr().String()})
	if !fault.Is(err, syscall.EADDRINUSE) {
		t.Errorf("%v, want an error that the address is in use", err)
	}
	for _, want := range []string{l.Addr().String(), "a free port in MASTER_PORT", "shardfeed launch"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestJoinRejectsInvalidRankSizeOrAddress(t *testing.T) {
	for _, c := range []struct {
		w    World
		want string
	}{
		{World{}, "invalid rank 0 or world size 0"},
		{World{Rank: 2, Size: 2, Addr: "localhost:1"}, "invalid rank 2 or world size 2"},
		{World{Rank: -1, Size: 2, Addr: "localhost:1"}, "invalid rank -1 or world size 2"},
		{World{Size: 1 << 40, Addr: "localhost:1"}, "between 1 and 1048576"},
		{World{Size: 2}, "does not know the address of rank 0; set MASTER_ADDR and MASTER_PORT on all ranks"},
		{World{Size: 2, Addr: "localhost"}, "localhost"},
	} {
		if _, err := Join(testContext(t), c.w); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", c.w, err, c.want)
		}
	}
}

// Rank 0 stops listening after Close, and after a failed Join.
func TestPortIsReleased(t *testing.T) {
	all := newStores(t, 2)
	closeAll(t, all)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	world := tcpWorlds(t, 2)
	if _, err := Join(ctx, world[0]); err == nil {
		t.Fatal("rank 0 joined alone")
	}
	for _, addr := range []string{all[0].World().Addr, world[0].Addr} {
		if c, err := net.Dial("tcp", addr); err == nil {
			c.Close()
			t.Errorf("%s is still open", addr)
		}
	}
}
