package agreement

import (
	"bytes"
	"context"
	"flag"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

var manyRanks = flag.Bool("many-ranks", false, "let TestHubBytes also count a step on 1,024 ranks")

// hubTraffic counts the bytes that a Hub sends and receives.
type hubTraffic struct{ sent, received atomic.Int64 }

// countingConn is a net.Conn that counts the bytes written to it.
type countingConn struct {
	net.Conn
	written *atomic.Int64
}

func (m countingConn) Write(b []byte) (int, error) {
	m.written.Add(int64(len(b)))
	return m.Conn.Write(b)
}

// runOnRanks runs f on each rank of a new group, and returns the number of bytes that the group's Hub sent and
// received.
func runOnRanks(t *testing.T, size int, f func(g *Group)) *hubTraffic {
	counts := new(hubTraffic)
	hub := NewHub("nccl", size)
	defer hub.Close(t.Context())
	var running sync.WaitGroup
	for rank := range size {
		here, there := net.Pipe()
		hub.Serve(rank, countingConn{there, &counts.sent})
		g := &Group{name: "nccl", rank: rank, size: size, client: NewClient(countingConn{here, &counts.received}, size)}
		g.ctx, g.cancel = context.WithCancel(t.Context())
		g.calls = collective.NewQueue(func(c *Call, number uint64) error { return g.execute(c, number-1) })
		running.Go(func() {
			defer g.client.Close()
			f(g)
		})
	}
	running.Wait()
	return counts
}

// An all-gather is delegated to the communication library (such as NCCL) only if the payloads are large and equal in
// length. All ranks make the same choice.
func TestOnlyLargeUniformAllGathersUseLibrary(t *testing.T) {
	for _, c := range []struct {
		lengths []int
		library bool
	}{
		{[]int{0, 0}, false},
		{[]int{512, 512}, false},
		{[]int{513, 513}, true},
		{[]int{512, 513}, false},
		{[]int{5000, 5000, 5001}, false},
		{[]int{0, 5000, 5000}, false},
		{[]int{5000, 0, 0}, false},
	} {
		var want [][]byte
		for rank, n := range c.lengths {
			want = append(want, bytes.Repeat([]byte{byte(rank + 1)}, n))
		}
		runOnRanks(t, len(want), func(g *Group) {
			called := false
			g.Gather = func(*Call, uint64) ([]byte, error) {
				called = true
				return slices.Concat(want...), nil
			}
			for range 3 {
				got, err := g.AllGather(t.Context(), want[g.rank])
				if err != nil || !slices.EqualFunc(got, want, bytes.Equal) {
					t.Errorf("lengths %v: rank %d gets other data: %v", c.lengths, g.rank, err)
				}
			}
			if called != c.library {
				t.Errorf("lengths %v: rank %d calls the library: %v", c.lengths, g.rank, called)
			}
		})
	}
}

// resNet34Collectives returns the collective calls in one ResNet-34 training step: five gradient all-reduces, an
// all-gather of the step's status, and a buffer broadcast. With syncBatchNorm, each of the 36 batch norm layers adds
// an all-gather to the forward pass and to the backward pass.
func resNet34Collectives(syncBatchNorm bool) []collective.Op {
	calls := slices.Repeat([]collective.Op{allReduceOp}, 5)
	calls = append(calls, collective.Op{Kind: collective.AllGather, Length: 29}, collective.Op{Kind: collective.Broadcast})
	if !syncBatchNorm {
		return calls
	}
	for channels, layers := range map[uint64]int{64: 7, 128: 9, 256: 13, 512: 7} {
		passes := []collective.Op{{Kind: collective.AllGather, Length: 8 + 16*channels}, {Kind: collective.AllGather, Length: 16 * channels}}
		calls = append(calls, slices.Repeat(passes, layers)...)
	}
	return calls
}

// The number of bytes that the Hub sends and receives grows at most linearly with the number of ranks. Run with -v to
// print the byte counts.
func TestHubBytes(t *testing.T) {
	sizes := []int{8, 64}
	if *manyRanks {
		sizes = append(sizes, 1024)
	}
	zeros := make([]byte, 16<<20)
	for name, calls := range map[string][]collective.Op{
		"a barrier":                    {{Kind: collective.AllGather}},
		"ResNet-34":                    resNet34Collectives(false),
		"ResNet-34 with SyncBatchNorm": resNet34Collectives(true),
	} {
		for _, size := range sizes {
			counts := runOnRanks(t, size, func(g *Group) {
				g.Gather = func(c *Call, _ uint64) ([]byte, error) { return zeros[:size*len(c.Data)], nil }
				for _, op := range calls {
					c := &Call{Ctx: t.Context(), Op: op, Perform: func(uint64) error { return nil }}
					if op.Kind == collective.AllGather {
						c = &Call{Ctx: t.Context(), Op: op, Data: zeros[:op.Length]}
					}
					number, err := g.Start(c)
					if err == nil {
						err = g.Wait(number)
					}
					if err != nil {
						t.Error(err)
					}
				}
			})
			sent, received := counts.sent.Load(), counts.received.Load()
			t.Logf("%s on %d ranks: the hub sends %d bytes, and receives %d", name, size, sent, received)
			most := int64(size * len(calls) * headerSize)
			if size == 8 {
				most += 8 * 8 * (4 + 29) // with 8 ranks, the status all-gather is small enough to go through the hub
			}
			if max(sent, received) > most {
				t.Errorf("%s on %d ranks: want at most %d bytes", name, size, most)
			}
		}
	}
}
