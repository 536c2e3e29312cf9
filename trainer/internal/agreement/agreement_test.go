package agreement

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

// connectOverPipes returns a Hub and one Client per rank, connected by in-memory pipes.
func connectOverPipes(t testing.TB, ranks int) (*Hub, []*Client) {
	h := NewHub("nccl", ranks)
	clients := make([]*Client, ranks)
	for rank := range clients {
		here, there := net.Pipe()
		h.Serve(rank, there)
		clients[rank] = NewClient(here, ranks)
	}
	t.Cleanup(func() {
		for _, c := range clients {
			c.Close()
		}
		h.Close(t.Context())
	})
	return h, clients
}

var (
	allReduceOp = collective.Op{Kind: collective.AllReduce, Length: 100}
	allGatherOp = collective.Op{Kind: collective.AllGather, Length: 3}
)

// Await blocks until every rank has posted the collective call. For an all-gather, it returns the data from all
// ranks.
func TestAwaitBlocksUntilAllRanksPost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, clients := connectOverPipes(t, 3)
		for n := uint64(1); n < 5; n++ {
			p := allReduceOp
			if n%2 == 0 {
				p = allGatherOp
			}
			var done sync.WaitGroup
			agreed := 0
			var mu sync.Mutex
			for rank, c := range clients {
				done.Go(func() {
					time.Sleep(time.Duration(rank) * time.Second)
					mu.Lock()
					if agreed > 0 {
						t.Errorf("Await of call %d returns before rank %d has made it", n, rank)
					}
					mu.Unlock()
					c.Post(n, p, []byte{byte(rank), byte(n)})
					all, err := c.Await(t.Context(), n)
					if err != nil {
						t.Error(err)
					}
					if p == allGatherOp && !reflect.DeepEqual(all, [][]byte{{0, byte(n)}, {1, byte(n)}, {2, byte(n)}}) {
						t.Errorf("the exchange gives %v", all)
					}
					mu.Lock()
					agreed++
					mu.Unlock()
				})
			}
			done.Wait()
		}
	})
}

// One rank can post thousands of collective calls before another rank posts its first.
func TestRankCanRunFarAhead(t *testing.T) {
	_, clients := connectOverPipes(t, 2)
	const calls = 2000
	for n := uint64(1); n <= calls; n++ {
		clients[0].Post(n, allReduceOp, nil)
	}
	for n := uint64(1); n <= calls; n++ {
		clients[1].Post(n, allReduceOp, nil)
	}
	for _, c := range clients {
		for n := uint64(calls); n >= 1; n-- { // calls can be awaited in any order
			if _, err := c.Await(t.Context(), n); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// If the ranks post different collective operations, that call and all later calls fail with the same BrokenError on
// every rank.
func TestCollectiveMismatchBreaksGroup(t *testing.T) {
	_, clients := connectOverPipes(t, 3)
	for _, c := range clients {
		c.Post(1, allReduceOp, nil)
	}
	for rank, c := range clients {
		p := allReduceOp
		if rank == 2 {
			p.Length = 99
		}
		c.Post(2, p, nil)
	}
	want := "nccl: collective mismatch at call 2: rank 2 called all-reduce of 99 values, ranks 0, 1 called all-reduce of 100 values; call 1 was all-reduce of 100 values on all ranks; all ranks must make the same calls in the same order, including calls to Alloc"
	for rank, c := range clients {
		if _, err := c.Await(t.Context(), 1); err != nil {
			t.Error(err)
		}
		for n := uint64(2); n < 4; n++ {
			_, err := c.Await(t.Context(), n)
			broken := new(BrokenError)
			if !errors.As(err, &broken) || broken.Reason != want {
				t.Errorf("rank %d: %v\nwant %s", rank, err, want)
			}
		}
	}
}

// MissingRanks lists the ranks that have not posted a collective call yet. Await stops waiting for them when its
// context is canceled.
func TestMissingRanks(t *testing.T) {
	_, clients := connectOverPipes(t, 4)
	clients[1].Post(1, allReduceOp, nil)
	clients[2].Post(1, allReduceOp, nil)
	ctx, cancel := context.WithCancelCause(t.Context())
	gone := errors.New("gone")
	cancel(gone)
	if _, err := clients[1].Await(ctx, 1); !errors.Is(err, gone) {
		t.Errorf("with a context that has ended: %v", err)
	}
	for { // poll until the hub has received both posts
		late, err := clients[1].MissingRanks(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		if slices.Equal(late, []int{0, 3}) {
			break
		}
	}
}

// Rank 0 may time out first and close the hub while another rank is asking which ranks are missing. That rank must
// wait for rank 0's timeout error, rather than blame rank 0 for the closed connection.
func TestClosedHubDoesNotMaskTimeoutError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, hub := net.Pipe()
		g := &Group{name: "nccl", timeout: time.Second, rank: 2, size: 3, client: NewClient(here, 3)}
		defer g.client.Close()
		g.ctx, g.cancel = context.WithCancel(t.Context())
		g.calls = collective.NewQueue(func(*Call, uint64) error { return nil })
		failed := make(chan error)
		go func() {
			_, err := g.waitForAllRanks(&Call{Ctx: t.Context(), Op: allGatherOp}, 1)
			failed <- err
		}()
		if m, err := readMessage(hub, 0); err != nil || m.kind != msgQueryMissing {
			t.Fatalf("the hub gets %+v, %v", m, err)
		}
		hub.Close()
		synctest.Wait()
		reason := errors.New("rank 1 has not arrived")
		g.failLocally(reason)
		if err := <-failed; err != reason {
			t.Errorf("got %v, want %v", err, reason)
		}
	})
}

// When a rank leaves the group, a collective call fails on the remaining ranks, whether it was posted before or after
// the departure.
func TestCollectiveFailsWhenRankLeaves(t *testing.T) {
	for _, before := range []bool{true, false} {
		h, clients := connectOverPipes(t, 3)
		if before {
			clients[1].Leave(t.Context())
			clients[0].Post(1, allGatherOp, nil)
		} else {
			clients[0].Post(1, allGatherOp, nil)
			clients[1].Leave(t.Context())
		}
		for _, rank := range []int{0, 2} {
			_, err := clients[rank].Await(t.Context(), 1)
			if err == nil || err.Error() != "nccl: all-gather of 3 bytes (call 1): rank 1 has left the group" {
				t.Errorf("rank %d: got %v, want an error that rank 1 has left", rank, err)
			}
		}
		clients[0].Leave(t.Context())
		over, cancel := context.WithCancel(t.Context())
		cancel()
		for { // poll until the hub has received both Leave messages
			if here := h.WaitForDepartures(over); slices.Equal(here, []int{2}) {
				break
			}
		}
		clients[2].Close() // disconnect without calling Leave
		if here := h.WaitForDepartures(t.Context()); here != nil {
			t.Errorf("WaitForDepartures = %v, want nil", here)
		}
	}
}

// Await returns ErrLost if the hub drops the connection, either because the same rank is already connected or because
// the hub was closed.
func TestAwaitReportsLostConnection(t *testing.T) {
	h, clients := connectOverPipes(t, 2)
	agree := func(n uint64) {
		t.Helper()
		for _, c := range clients {
			c.Post(n, allReduceOp, nil)
		}
		for _, c := range clients {
			if _, err := c.Await(t.Context(), n); err != nil {
				t.Errorf("call %d: %v", n, err)
			}
		}
	}
	agree(1) // ensures that both ranks have connected
	here, there := net.Pipe()
	h.Serve(1, there)
	second := NewClient(here, 2)
	second.Post(2, allReduceOp, nil)
	if _, err := second.Await(t.Context(), 2); !errors.Is(err, ErrLost) {
		t.Errorf("second connection for rank 1: got %v, want ErrLost", err)
	}
	second.Close()
	agree(2)
	h.Close(t.Context())
	if _, err := clients[1].Await(t.Context(), 3); !errors.Is(err, ErrLost) {
		t.Errorf("after the hub was closed: got %v, want ErrLost", err)
	}
	clients[1].Leave(t.Context())
}

// connectOverTCP returns a Hub and Clients for two ranks, connected over loopback TCP.
func connectOverTCP(t testing.TB) (*Hub, []*Client) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	h, clients := NewHub("nccl", 2), make([]*Client, 2)
	for rank := range clients {
		here, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		there, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		h.Serve(rank, there)
		clients[rank] = NewClient(here, 2)
	}
	return h, clients
}

func TestLargeAllGatherOverTCP(t *testing.T) {
	h, clients := connectOverTCP(t)
	big := bytes.Repeat([]byte("0123456789abcdef"), 1<<18)
	for _, c := range clients {
		c.Post(1, allGatherOp, big)
	}
	for _, c := range clients {
		all, err := c.Await(t.Context(), 1)
		if err != nil || len(all) != 2 || !bytes.Equal(all[1], big) {
			t.Errorf("Await returned %d payloads, %v; want the 2 that were posted", len(all), err)
		}
	}
	for _, c := range clients {
		c.Close()
	}
	h.Close(t.Context())
}

func TestMessageEncodingAndDecoding(t *testing.T) {
	m := message{msgPost, 1 << 40, collective.Op{Kind: 3, Root: 2, Length: 1 << 50, Offset: 64}, []byte("hello")}
	got, err := readMessage(bytes.NewReader(m.encode()), 5)
	if err != nil || !reflect.DeepEqual(got, m) {
		t.Errorf("%+v, %v, want %+v", got, err, m)
	}
	if _, err := readMessage(bytes.NewReader(m.encode()), 4); err == nil {
		t.Error("readMessage accepts a payload above the limit")
	}
	for n := range len(m.encode()) {
		if _, err := readMessage(bytes.NewReader(m.encode()[:n]), 5); !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%d bytes of a message: %v", n, err)
		}
	}
	for _, all := range [][][]byte{{{}, {1}, {2, 3}}, {{}}, {}} {
		if got, err := splitPayloads(joinPayloads(all), len(all)); err != nil || !reflect.DeepEqual(got, all) {
			t.Errorf("%v comes back as %v, %v", all, got, err)
		}
	}
	for _, bad := range []string{"", "\x00\x00\x00\x05abc", "\xff\xff\xff\xffabc", "\x00\x00\x00\x00x"} {
		if _, err := splitPayloads([]byte(bad), 1); err == nil || !strings.HasPrefix(err.Error(), "agreement: ") {
			t.Errorf("splitPayloads(%q) = %v, want an error with the package's prefix", bad, err)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(message{msgPost, 7, allReduceOp, []byte("x")}.encode())
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := readMessage(bytes.NewReader(b), 1<<10)
		if err == nil && !bytes.Equal(m.encode(), b[:len(m.encode())]) {
			t.Errorf("%x is read as %+v", b, m)
		}
	})
}

func FuzzSplit(f *testing.F) {
	f.Add(joinPayloads([][]byte{{1}, {}, {2, 3}}), 3)
	f.Fuzz(func(t *testing.T, b []byte, ranks int) {
		if ranks < 0 || ranks > 100 {
			return
		}
		if all, err := splitPayloads(b, ranks); err == nil && !bytes.Equal(joinPayloads(all), b) {
			t.Errorf("split takes %x apart into %x", b, all)
		}
	})
}

// BenchmarkExchange measures a small all-gather between two ranks over TCP. Every training step pays this latency
// once.
func BenchmarkExchange(b *testing.B) {
	h, clients := connectOverTCP(b)
	for n := uint64(1); b.Loop(); n++ {
		for _, c := range clients {
			c.Post(n, allGatherOp, []byte("loss"))
		}
		for _, c := range clients {
			if _, err := c.Await(b.Context(), n); err != nil {
				b.Fatal(err)
			}
		}
	}
	for _, c := range clients {
		c.Close()
	}
	h.Close(context.Background())
}
