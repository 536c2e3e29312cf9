package rendezvous

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/server"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// testContext returns a context with a generous timeout, for operations that should finish quickly.
func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), timeouts.Hang)
	t.Cleanup(cancel)
	return ctx
}

// tcpWorlds returns a World for each of n ranks. They share a free TCP port outside the ephemeral range, so that no
// outgoing connection can take it.
func tcpWorlds(t *testing.T, n int) []World {
	addr := freeport.Addr(t)
	all := make([]World, n)
	for rank := range all {
		all[rank] = World{Rank: rank, Size: n, LocalRank: rank, LocalSize: n, Addr: addr, Token: "secret"}
	}
	return all
}

// joinResult holds the Store and the error that Join returned on one rank.
type joinResult struct {
	*Store
	err error
}

// joinAll calls Join concurrently for each World, and returns the results in the same order.
func joinAll(ctx context.Context, worlds ...World) []joinResult {
	all := make([]joinResult, len(worlds))
	var joining sync.WaitGroup
	for i, w := range worlds {
		joining.Go(func() { all[i].Store, all[i].err = Join(ctx, w) })
	}
	joining.Wait()
	return all
}

// newStores joins n ranks over TCP and returns their Stores. They are disconnected and closed when the test ends.
func newStores(t *testing.T, n int) []*Store {
	t.Helper()
	all := make([]*Store, n)
	for rank, j := range joinAll(testContext(t), tcpWorlds(t, n)...) {
		if j.err != nil {
			t.Fatalf("rank %d: %v", rank, j.err)
		}
		all[rank] = j.Store
		t.Cleanup(func() { j.link.Close(); j.Close() })
	}
	return all
}

func closeAll(t *testing.T, all []*Store) {
	t.Helper()
	var closing sync.WaitGroup
	for rank, s := range all {
		closing.Go(func() {
			for range 2 {
				if err := s.Close(); err != nil {
					t.Errorf("rank %d: Close: %v", rank, err)
				}
			}
		})
	}
	closing.Wait()
}

// checkRankFailure waits until every Store in all has failed, and checks that each reports a RankError with the given
// rank and message.
func checkRankFailure(t *testing.T, all []*Store, rank int, message string) {
	t.Helper()
	for _, s := range all {
		select {
		case <-s.Failed():
		case <-testContext(t).Done():
			t.Fatalf("rank %d has not learned of the failure", s.World().Rank)
		}
		failure, ok := errors.AsType[*RankError](s.Err())
		if !ok || failure.Rank != rank || failure.Words != message || failure.Host == "" || failure.PID == 0 {
			t.Errorf("rank %d: %v, want rank %d with the words %q", s.World().Rank, s.Err(), rank, message)
		}
		if _, err := s.Get(testContext(t), "never set"); !errors.Is(err, failure) {
			t.Errorf("rank %d: Get: %v, want %v", s.World().Rank, err, failure)
		}
	}
}

func TestSetIsVisibleOnAllRanks(t *testing.T) {
	for size := 1; size <= 4; size++ {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			all := newStores(t, size)
			got := make([][]byte, 2*size)
			var getting sync.WaitGroup
			for i := range got { // two Gets per rank, which race with Set
				getting.Go(func() {
					var err error
					if got[i], err = all[i/2].Get(testContext(t), "key"); err != nil {
						t.Error(err)
					}
				})
			}
			if err := all[size-1].Set(testContext(t), "key", []byte("value")); err != nil {
				t.Fatal(err)
			}
			getting.Wait()
			for i, value := range got {
				if string(value) != "value" {
					t.Errorf("rank %d got %q", i/2, value)
				}
				value[0] = byte(i) // each caller owns its value
			}
			closeAll(t, all)
		})
	}
}

func TestSetAndGetSizeLimitsAndErrors(t *testing.T) {
	all := newStores(t, 2)
	for _, value := range [][]byte{nil, {0}, bytes.Repeat([]byte{0xff}, wire.MaxValue)} {
		key := strings.Repeat("\x00", wire.MaxKey) // the key with the longest JSON encoding
		if err := all[1].Set(testContext(t), key, value); err != nil {
			t.Fatal(err)
		}
		// Rank 1 sees its write immediately. Rank 0 is only sure to see it after seeing a later write.
		if err := all[1].Set(testContext(t), fmt.Sprint(len(value)), nil); err != nil {
			t.Fatal(err)
		}
		if _, err := all[0].Get(testContext(t), fmt.Sprint(len(value))); err != nil {
			t.Fatal(err)
		}
		for _, s := range all {
			if got, err := s.Get(testContext(t), key); err != nil || !bytes.Equal(got, value) {
				t.Errorf("%d bytes, %v, want %d", len(got), err, len(value))
			}
		}
	}
	over, stop := context.WithCancel(t.Context())
	stop()
	for _, c := range []struct {
		ctx   context.Context
		key   string
		value []byte
		want  string
	}{
		{t.Context(), "key", make([]byte, wire.MaxValue+1), `the value for key "key" is too large (1048577 bytes, limit 1048576`},
		{t.Context(), strings.Repeat("k", wire.MaxKey+1), nil, "invalid 1025-byte key"},
		{t.Context(), "\xff", nil, "UTF-8"},
		{over, "key", nil, "context canceled"},
	} {
		if err := all[1].Set(c.ctx, c.key, c.value); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Set: %v, want %q", err, c.want)
		}
		if c.value != nil {
			continue
		}
		if _, err := all[1].Get(c.ctx, c.key); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Get: %v, want %q", err, c.want)
		}
	}
	closeAll(t, all)
	if err := all[1].Set(t.Context(), "key", nil); err == nil || !strings.Contains(err.Error(), "closed") {
		t.Errorf("Set after Close: %v", err)
	}
	if _, err := all[0].Get(t.Context(), "key"); err == nil || !strings.Contains(err.Error(), "closed") {
		t.Errorf("Get after Close: %v", err)
	}
	all[0].Fail(errors.New("too late"))
	if all[0].Err() != nil || all[1].Err() != nil {
		t.Error("a failure after Close")
	}
}

// Get returns the context's cause if it times out waiting for a key. A later Get succeeds once the key is set.
func TestGetCanBeRetriedAfterTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newInMemoryStores(t, 2)
		for range 10 {
			ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, errors.New("too long"))
			if _, err := all[1].Get(ctx, "key"); err == nil || err.Error() != `rendezvous: key "key": too long` {
				t.Error(err)
			}
			cancel()
		}
		if err := all[0].Set(t.Context(), "key", []byte("value")); err != nil {
			t.Fatal(err)
		}
		if got, err := all[1].Get(t.Context(), "key"); err != nil || string(got) != "value" {
			t.Errorf(`Get = %q, %v, want "value"`, got, err)
		}
		closeAll(t, all)
	})
}

// A Get that is waiting for a key returns an error if another rank dies or fails, or if the Store is closed.
func TestBlockedGetReturnsOnFailureOrClose(t *testing.T) {
	for _, how := range []string{"rank 2 dies", "rank 2 fails", "rank 0 dies", "Close"} {
		t.Run(how, func(t *testing.T) {
			all := newStores(t, 3)
			getting := make(chan error)
			go func() {
				_, err := all[1].Get(testContext(t), "key")
				getting <- err
			}()
			want := how
			switch how {
			case "rank 2 dies":
				all[2].link.Close()
				want = "rank 2 ("
			case "rank 2 fails":
				all[2].Fail(errors.New("disk full"))
				want = "failed: disk full"
			case "rank 0 dies":
				simulateCrash(all[0])
				want = "rank 0 ("
			case "Close":
				go all[1].Close()
				want = "the store is closed"
			}
			if err := <-getting; err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		})
	}
}

// Rank 0 must be the last to be notified of a failure. If it exited before the other ranks were notified, they would
// blame rank 0 instead of the rank that failed.
func TestRank0IsNotifiedOfFailureLast(t *testing.T) {
	for range 50 {
		all := newStores(t, 4)
		go func() {
			<-all[0].Failed()
			simulateCrash(all[0])
		}()
		all[2].link.Close()
		checkRankFailure(t, []*Store{all[1], all[3]}, 2, "")
	}
}

// simulateCrash closes all of rank 0's connections, as if its process had died.
func simulateCrash(rank0 *Store) { rank0.server.Abort() }

func TestDeadRankIsReportedToOtherRanks(t *testing.T) {
	for _, size := range []int{2, 5} {
		all := newStores(t, size)
		all[1].link.Close()
		checkRankFailure(t, append(all[:1:1], all[2:]...), 1, "")
		for _, rank := range []int{0, size - 1} {
			if err := all[rank].Close(); rank != 1 && !strings.Contains(fmt.Sprint(err), "rank 1 (") {
				t.Errorf("rank %d: Close: %v", rank, err)
			}
		}
	}
}

func TestRank0CrashIsReportedToOtherRanks(t *testing.T) {
	all := newStores(t, 3)
	simulateCrash(all[0])
	checkRankFailure(t, all[1:], 0, "")
}

// All ranks keep reporting the first failure, even after more ranks fail or disconnect.
func TestFirstFailureIsPreserved(t *testing.T) {
	all := newStores(t, 4)
	all[2].Fail(nil)
	all[2].Fail(errors.New("disk full"))
	checkRankFailure(t, all, 2, "disk full")
	all[1].Fail(fmt.Errorf("because of it: %w", all[1].Err()))
	all[3].link.Close()
	all[2].link.Close()
	checkRankFailure(t, all, 2, "disk full")
	if err := all[1].Close(); !strings.Contains(fmt.Sprint(err), "failed: disk full") {
		t.Errorf("Close: %v", err)
	}
	if err := all[0].Close(); !strings.Contains(fmt.Sprint(err), "failed: disk full") {
		t.Errorf("Close: %v", err)
	}
}

// If several ranks fail at the same time, all ranks get the same error.
func TestRanksAgreeOnErrorAfterConcurrentFailures(t *testing.T) {
	for range 20 {
		all := newStores(t, 4)
		var failing sync.WaitGroup
		for rank, s := range all {
			failing.Go(func() { s.Fail(fmt.Errorf("words of %d", rank)) })
		}
		failing.Wait()
		first, ok := errors.AsType[*RankError](all[0].Err())
		if !ok {
			t.Fatalf("Err() = %v, want a *RankError", all[0].Err())
		}
		checkRankFailure(t, all, first.Rank, fmt.Sprintf("words of %d", first.Rank))
		for _, s := range all {
			s.link.Close()
		}
	}
}

func TestLongFailureMessageIsTruncated(t *testing.T) {
	all := newStores(t, 2)
	all[1].Fail(errors.New(strings.Repeat("\n", 2*wire.MaxErrorText)))
	checkRankFailure(t, all, 1, strings.Repeat("\n", wire.MaxErrorText)+" …")
}

// newInMemoryStores returns the Stores of n ranks that are connected by in-memory pipes, for use with synctest. The
// ranks listed in stopped read no messages after joining.
func newInMemoryStores(t *testing.T, n int, stopped ...int) []*Store {
	server := server.New(wire.Message{Kind: "hello", Version: wire.Version, Size: n, Host: "host", PID: 1}, wire.Secrets{})
	all := make([]*Store, n)
	for rank := range all {
		s := newStore(World{Rank: rank, Size: n})
		s.link = server.Pipe()
		first, err := s.link.Handshake(wire.Message{Kind: "hello", Version: wire.Version, Size: n, Rank: rank, Host: "host", PID: rank + 1}, wire.Secrets{})
		if err != nil {
			t.Fatal(err)
		}
		all[rank] = s
		if slices.Contains(stopped, rank) {
			go wire.Read(s.link, wire.MaxMessage) // consume the "start" message
			close(s.started)
			continue
		}
		go s.receive(first)
	}
	all[0].server = server
	for _, s := range all {
		if err := s.waitForAllRanks(t.Context(), "at once"); err != nil {
			t.Fatal(err)
		}
	}
	return all
}

func TestCloseOnRank0WaitsForOtherRanks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newInMemoryStores(t, 3)
		left := make(chan error, 1)
		go func() { left <- all[0].Close() }()
		for _, s := range all[1:] {
			time.Sleep(wire.MessageTimeout / 3)
			select {
			case err := <-left:
				t.Fatalf("rank 0 has left before rank %d: %v", s.world.Rank, err)
			default:
			}
			if err := s.Close(); err != nil {
				t.Errorf("rank %d: %v", s.world.Rank, err)
			}
		}
		if err := <-left; err != nil {
			t.Error(err)
		}
	})
}

func TestCloseOnRank0TimesOutIfRanksStayConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newInMemoryStores(t, 4)
		if err := all[2].Close(); err != nil {
			t.Error(err)
		}
		began := time.Now()
		if err := all[0].Close(); !strings.Contains(fmt.Sprint(err), "ranks 1, 3 did not disconnect within 5s") || time.Since(began) != wire.MessageTimeout {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		for _, rank := range []int{1, 3} {
			<-all[rank].Failed()
			if err := all[rank].Close(); !strings.Contains(fmt.Sprint(err), "rank 0 (host, pid 1) failed: rank 0 closed the rendezvous store while other ranks were still connected") {
				t.Errorf("rank %d: %v", rank, err)
			}
		}
	})
}

// After a rank has failed, Close immediately returns that rank's error on every rank.
func TestCloseReturnsImmediatelyAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newInMemoryStores(t, 4)
		all[2].Fail(errors.New("disk full"))
		began := time.Now()
		for _, s := range all {
			<-s.Failed()
			if err := s.Close(); !strings.Contains(fmt.Sprint(err), "disk full") {
				t.Errorf("rank %d: %v", s.world.Rank, err)
			}
		}
		if time.Since(began) != 0 {
			t.Errorf("it took %v", time.Since(began))
		}
	})
}

// A rank that has stopped reading its connection must not keep the other ranks from being notified of a failure. Only
// rank 0, which is notified last, is delayed, by at most MessageTimeout.
func TestUnresponsiveRankDoesNotBlockFailureNotification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newInMemoryStores(t, 4, 1)
		began := time.Now()
		go all[2].Fail(errors.New("disk full"))
		<-all[3].Failed()
		if time.Since(began) != 0 {
			t.Errorf("rank 3 was told after %v", time.Since(began))
		}
		<-all[0].Failed()
		if time.Since(began) > wire.MessageTimeout {
			t.Errorf("rank 0 was told after %v", time.Since(began))
		}
		all[2].Close()
		all[3].Close()
		if err := all[0].Close(); !strings.Contains(fmt.Sprint(err), "disk full") || time.Since(began) > 2*wire.MessageTimeout {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if _, err := all[1].link.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the connection is still open: %v", err)
		}
	})
}

// If a rank dies while rank 0 is closing its Store, the remaining rank is still notified of which rank died.
func TestFailureIsReportedWhileRank0Closes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newInMemoryStores(t, 3, 1)
		go all[0].Close()
		synctest.Wait()
		all[2].link.Close()
		time.Sleep(wire.MessageTimeout / 2) // rank 1 reads nothing for a while
		m, err := wire.Read(all[1].link, wire.MaxMessage)
		if err != nil || m.Kind != "failed" || m.Rank != 2 {
			t.Errorf("rank 1 read %+v, %v, want the failure of rank 2", m, err)
		}
		all[1].link.Close()
	})
}

// Get returns the value that the same rank has just set, even while other goroutines are reading the same key.
func TestReadAfterWriteConsistency(t *testing.T) {
	all := newStores(t, 2)
	for _, s := range all {
		ctx, cancel := context.WithCancel(testContext(t))
		if err := s.Set(ctx, "key", []byte{0, 0}); err != nil {
			t.Fatal(err)
		}
		var asking sync.WaitGroup
		for range 4 {
			asking.Go(func() {
				for ctx.Err() == nil {
					s.Get(ctx, "key")
				}
			})
		}
		for n := range uint16(1000) {
			want := []byte{byte(n >> 8), byte(n)}
			if err := s.Set(ctx, "key", want); err != nil {
				t.Fatal(err)
			}
			if got, err := s.Get(ctx, "key"); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("rank %d set %v and got %v, %v", s.World().Rank, want, got, err)
			}
		}
		cancel()
		asking.Wait()
	}
	closeAll(t, all)
}

// Store.Connect opens an additional connection to rank 0, but only for ranks that have joined. Closing the Stores
// closes these connections.
func TestConnect(t *testing.T) {
	all := newStores(t, 3)
	echoed := make(chan error, len(all))
	go func() {
		for range all {
			rank, c, err := all[0].Accept(testContext(t))
			if err == nil {
				_, err = c.Write([]byte{byte(rank)})
			}
			echoed <- err
		}
	}()
	var last net.Conn
	for rank, s := range all {
		c, err := s.Connect(testContext(t))
		if err != nil {
			t.Fatal(err)
		}
		got := []byte{255}
		if _, err := io.ReadFull(c, got); err != nil || got[0] != byte(rank) {
			t.Errorf("rank %d is taken for rank %d, %v", rank, got[0], err)
		}
		if err := <-echoed; err != nil {
			t.Error(err)
		}
		last = c
	}
	if _, _, err := all[1].Accept(testContext(t)); err == nil || !strings.Contains(err.Error(), "can only be called on rank 0") {
		t.Error(err)
	}
	all[2].password = "guessed"
	if _, err := all[2].Connect(testContext(t)); err == nil || !strings.Contains(err.Error(), "does not come from the process that joined as rank 2") {
		t.Errorf("without having joined: %v", err)
	}
	closeAll(t, all)
	last.SetReadDeadline(time.Now().Add(timeouts.Hang))
	if _, err := last.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a connection outlives the run: %v", err)
	}
}

// Hundreds of idle connections to rank 0 neither prevent a rank from joining nor delay Close.
func TestIdleConnectionsDoNotBlockJoinOrClose(t *testing.T) {
	world := tcpWorlds(t, 2)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	for range 500 {
		dialWhenListening(t, world[0])
	}
	all := requireAllJoined(t, append(joinAll(testContext(t), world[1]), <-first...))
	for range 500 {
		dialWhenListening(t, world[0])
	}
	closeAll(t, all)

	// The fake clock shows that Close does not wait for an idle connection to time out.
	synctest.Test(t, func(t *testing.T) {
		s := requireAllJoined(t, joinAll(t.Context(), World{Size: 1}))[0]
		defer s.server.Pipe().Close()
		synctest.Wait()
		began := time.Now()
		if err := s.Close(); err != nil || time.Since(began) > 0 {
			t.Errorf("Close returned %v after %v, want nil at once", err, time.Since(began))
		}
	})
}
