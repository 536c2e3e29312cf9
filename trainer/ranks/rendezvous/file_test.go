package rendezvous

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/platform/launchers"
	"github.com/shardfeed/shardfeed/internal/testsupport/netns"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/addrfile"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/wire"
)

// fileWorlds returns a World for each of n ranks. They share the path of a rendezvous file that does not exist yet.
func fileWorlds(t *testing.T, n int) []World {
	all := make([]World, n)
	file := filepath.Join(t.TempDir(), "run")
	for rank := range all {
		all[rank] = World{Rank: rank, Size: n, LocalRank: rank, LocalSize: n, File: file, Token: "secret"}
	}
	return all
}

// untilTimeout calls try with a context that is expected to time out. See [timeouts.Retry].
func untilTimeout(t *testing.T, try func(context.Context) error) {
	t.Helper()
	timeouts.Retry(t, time.Second, func(timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		return try(ctx)
	})
}

// checkMessage returns an error unless the message of err contains all of wants.
func checkMessage(err error, wants ...string) error {
	for _, want := range wants {
		if err == nil || !strings.Contains(err.Error(), want) {
			return fmt.Errorf("got error %v, want one containing %q", err, want)
		}
	}
	return nil
}

// writeStaleFile writes a rendezvous file that points to addr, as if a killed rank 0 had left it behind.
func writeStaleFile(t *testing.T, w World, addr string) addrfile.File {
	t.Helper()
	n := addrfile.New("node7", 4711)
	n.Addr = addr
	if err := n.Write(w.File); err != nil {
		t.Fatal(err)
	}
	return n
}

// waitForFile waits until rank 0 has written the rendezvous file, and returns its contents.
func waitForFile(t *testing.T, w World) addrfile.File {
	t.Helper()
	for ctx := testContext(t); ctx.Err() == nil; {
		if n, err := addrfile.Read(w.File); err == nil {
			return n
		}
	}
	t.Fatalf("nobody has written %s", w.File)
	return addrfile.File{}
}

// dialFromFile connects to rank 0 as rank w.Rank, using the address and secret from the rendezvous file n. It returns
// the connection and rank 0's reply.
func dialFromFile(t *testing.T, n addrfile.File, w World) (*wire.Link, wire.Message, error) {
	l, m, err := wire.Dial(testContext(t), n.Addr, w.helloMessage(), wire.Secrets{Run: n.Secret, Token: w.Token})
	if err == nil {
		t.Cleanup(func() { l.Close() })
	}
	return l, m, err
}

// checkFileRemoved checks that the rendezvous file's directory is empty.
func checkFileRemoved(t *testing.T, w World) {
	t.Helper()
	if left, err := os.ReadDir(filepath.Dir(w.File)); err != nil || len(left) > 0 {
		t.Errorf("%v, %v: something is left", left, err)
	}
}

// requireAllJoined fails the test if any Join returned an error. It returns the Stores indexed by rank.
func requireAllJoined(t *testing.T, all []joinResult) []*Store {
	t.Helper()
	stores := make([]*Store, len(all))
	for _, j := range all {
		if j.err != nil {
			t.Fatal(j.err)
		}
		stores[j.World().Rank] = j.Store
	}
	return stores
}

// Ranks can join through a rendezvous file whether rank 0 starts first or last. The file no longer exists after
// Close.
func TestJoinThroughFile(t *testing.T) {
	for _, late := range []bool{false, true} {
		world := fileWorlds(t, 3)
		first := make(chan []joinResult)
		if late {
			go func() { first <- joinAll(testContext(t), world[1:]...) }()
			all := append(joinAll(testContext(t), world[0]), <-first...)
			closeAll(t, requireAllJoined(t, all))
		} else {
			go func() { first <- joinAll(testContext(t), world[0]) }()
			n := waitForFile(t, world[0])
			if info, err := os.Stat(world[0].File); err != nil || info.Mode().Perm()&0o077 != 0 && filepath.Separator == '/' {
				t.Errorf("file info = %+v (error %v), want no access for other users", info, err)
			}
			all := requireAllJoined(t, append(joinAll(testContext(t), world[1:]...), <-first...))
			if addr := all[2].World().Addr; addr != n.Addr || !launchers.IsLoopback(addr) {
				t.Errorf("%s, want %s, of loopback", addr, n.Addr)
			}
			if err := all[2].Set(testContext(t), "key", []byte("value")); err != nil {
				t.Error(err)
			}
			if got, err := all[1].Get(testContext(t), "key"); err != nil || string(got) != "value" {
				t.Errorf(`Get = %q, %v, want "value"`, got, err)
			}
			closeAll(t, all)
		}
		checkFileRemoved(t, world[0])
	}
}

// An empty rendezvous file, such as one created by mktemp, is treated as if it did not exist.
func TestEmptyFileIsTreatedAsMissing(t *testing.T) {
	world := fileWorlds(t, 2)
	if err := os.WriteFile(world[0].File, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	closeAll(t, requireAllJoined(t, joinAll(testContext(t), world...)))
	checkFileRemoved(t, world[0])
}

// In a multi-node run, rank 0 listens on all interfaces and writes its host name to the rendezvous file.
func TestMultiNodeFileContainsHostname(t *testing.T) {
	if !netns.Private(t) {
		return
	}
	world := fileWorlds(t, 2)
	world[0].LocalSize = 1
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	n := waitForFile(t, world[0])
	if host, _, _ := net.SplitHostPort(n.Addr); host != hostname() {
		t.Errorf("%s, want the machine's name %s", n.Addr, hostname())
	}
	// Dial the loopback address instead of calling Join, because the host name may not resolve.
	_, port, _ := net.SplitHostPort(n.Addr)
	n.Addr = net.JoinHostPort("127.0.0.1", port)
	l, m, err := dialFromFile(t, n, world[1])
	if err != nil || m.Kind != "accepted" {
		t.Fatalf(`handshake reply = %+v, %v, want kind "accepted"`, m, err)
	}
	l.Send(wire.Message{Kind: "leave"})
	closeAll(t, requireAllJoined(t, <-first))
	checkFileRemoved(t, world[0])
}

// staleAddressCases returns addresses that a stale rendezvous file might contain, such as a closed port or an HTTP
// server, each with the expected error text. The map is keyed by test case name.
func staleAddressCases(t *testing.T) map[string]struct{ addr, want string } {
	answer := func(serve func(net.Conn)) string {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				t.Cleanup(func() { c.Close() })
				serve(c)
			}
		}()
		return l.Addr().String()
	}
	other := tcpWorlds(t, 2)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan []joinResult)
	go func() { ended <- joinAll(ctx, other[0]) }()
	t.Cleanup(func() { cancel(); <-ended })
	dialWhenListening(t, other[0])
	return map[string]struct{ addr, want string }{
		"nobody":          {tcpWorlds(t, 1)[0].Addr, "refused"},
		"another program": {answer(func(c net.Conn) { io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n") }), "invalid rendezvous protocol message"},
		"another run":     {other[0].Addr, "in use by a different run"},
		"silence":         {answer(func(net.Conn) {}), "accepted the connection but did not respond"},
	}
}

// Rank 0 replaces a rendezvous file left behind by a killed run. Ranks that start before rank 0 retry until the file
// is replaced.
func TestStaleFileIsReplaced(t *testing.T) {
	t.Parallel()
	for name, c := range staleAddressCases(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := fileWorlds(t, 3)
			writeStaleFile(t, world[0], c.addr)
			first := make(chan []joinResult)
			go func() { first <- joinAll(testContext(t), world[1:]...) }()
			all := append(joinAll(testContext(t), world[0]), <-first...)
			closeAll(t, requireAllJoined(t, all))
			checkFileRemoved(t, world[0])
		})
	}
}

// If a rank finds only a stale rendezvous file, its error identifies the process that wrote the file, and the file is
// left unchanged.
func TestErrorDescribesStaleFile(t *testing.T) {
	t.Parallel()
	for name, c := range staleAddressCases(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := fileWorlds(t, 2)[1]
			n := writeStaleFile(t, w, c.addr)
			wants := []string{"rank 0 (" + n.String() + ")", c.addr, c.want}
			dial := func(ctx context.Context) error {
				_, again, err := newStore(w).dialFile(ctx)
				if err != nil {
					t.Error(err)
				}
				return checkMessage(again, wants...)
			}
			if name == "silence" {
				untilTimeout(t, dial)
			} else {
				wants = append(wants, "the rendezvous file may be stale: it says that "+wants[0], "for a multi-node run, set LOCAL_RANK")
				if err := dial(testContext(t)); err != nil {
					t.Error(err)
				}
			}
			if got, err := addrfile.Read(w.File); err != nil || got != n {
				t.Errorf("rank 1 has changed the file: %+v, %v", got, err)
			}
		})
	}
}

// If the rendezvous file never appears and the context has no deadline, Join times out after one minute.
func TestJoinTimesOutIfFileNeverAppears(t *testing.T) {
	world := fileWorlds(t, 2)
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := Join(t.Context(), world[1])
		if want := "rank 1 could not connect to rank 0 through the rendezvous file " + world[1].File + " within 1m0s: "; err == nil || !strings.Contains(err.Error(), want) || !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%v, want %q", err, want)
		}
		if d := time.Since(began); d != joinTimeout {
			t.Errorf("it took %v", d)
		}
	})
}

// With a world size of 1, Join ignores the rendezvous file and leaves it unchanged.
func TestSingleRankIgnoresFile(t *testing.T) {
	w := fileWorlds(t, 1)[0]
	if err := os.WriteFile(w.File, []byte("import torch\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	closeAll(t, requireAllJoined(t, joinAll(testContext(t), w)))
	if text, err := os.ReadFile(w.File); err != nil || string(text) != "import torch\n" {
		t.Errorf("the file contains %q (error %v), want it unchanged", text, err)
	}
}

// If the rendezvous path refers to an unrelated file, Join fails on every rank and leaves the file unchanged.
func TestJoinDoesNotOverwriteUnrelatedFile(t *testing.T) {
	world := fileWorlds(t, 2)
	if err := os.WriteFile(world[0].File, []byte("import torch\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for rank, j := range joinAll(testContext(t), world...) {
		if want := world[0].File + ` is not a valid rendezvous file: unrecognized rendezvous data starting with "import torch\n"`; j.err == nil || !strings.Contains(j.err.Error(), want) || !strings.Contains(j.err.Error(), "a different path") {
			t.Errorf("rank %d: %v, want %q", rank, j.err, want)
		}
	}
	if text, err := os.ReadFile(world[0].File); err != nil || string(text) != "import torch\n" {
		t.Errorf("the file contains %q (error %v), want it unchanged", text, err)
	}
}

func TestJoinFailsIfRendezvousFileCannotBeWritten(t *testing.T) {
	w := fileWorlds(t, 2)[0]
	w.File = filepath.Join(w.File, "below")
	if _, err := Join(testContext(t), w); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "rank 0 cannot write the rendezvous file") {
		t.Error(err)
	}
}

// If the rendezvous file belongs to an active run, a second rank 0 fails with an error that identifies the first. The
// active run is unaffected, whether or not all of its ranks have joined.
func TestJoinFailsIfFileIsInUse(t *testing.T) {
	world := fileWorlds(t, 2)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	n := waitForFile(t, world[0])
	second := func(w World) {
		t.Helper()
		_, err := Join(testContext(t), w)
		for _, want := range []string{world[0].File + " is in use by another rank 0 process (" + n.String() + ") listening at " + n.Addr, "a separate file for each run"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
	}
	other := world[0]
	other.Size, other.LocalSize, other.Token = 5, 5, "of another run"
	second(other)
	second(world[0])
	all := requireAllJoined(t, append(joinAll(testContext(t), world[1]), <-first...))
	second(world[0])
	second(other)
	closeAll(t, all)
	checkFileRemoved(t, world[0])
}

// Two runs that start simultaneously may both write the same rendezvous file. The run whose file was overwritten must
// fail on all of its ranks.
func TestJoinFailsIfFileIsOverwritten(t *testing.T) {
	t.Parallel()
	world := fileWorlds(t, 3)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	n := waitForFile(t, world[0])
	l, m, err := dialFromFile(t, n, world[1])
	if err != nil || m.Kind != "accepted" {
		t.Fatalf(`handshake reply = %+v, %v, want kind "accepted"`, m, err)
	}
	other := writeStaleFile(t, world[0], "127.0.0.1:1")
	want := "another rank 0 process (" + other.String() + ") replaced the rendezvous file " + world[0].File
	if err := (<-first)[0].err; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("rank 0: %v, want %q", err, want)
	}
	if m := mustReadMessage(t, l); m.Kind != "failed" || m.Rank != 0 || !strings.HasPrefix(m.Words, want) {
		t.Errorf("rank 1: %+v, want %q", m, want)
	}
	if got, err := addrfile.Read(world[0].File); err != nil || got != other {
		t.Errorf("the other's file: %+v, %v", got, err)
	}
}

// PyTorch users often delete the rendezvous file before a run. If rank 0 has already written the file by then, it
// recreates it.
func TestRank0RecreatesDeletedFile(t *testing.T) {
	t.Parallel()
	world := fileWorlds(t, 2)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	n := waitForFile(t, world[0])
	if err := n.Remove(world[0].File); err != nil {
		t.Fatal(err)
	}
	all := append(joinAll(testContext(t), world[1]), <-first...)
	closeAll(t, requireAllJoined(t, all))
	checkFileRemoved(t, world[0])
}

// When rank 0 rejects a rank that joins through a rendezvous file, the reason appears both in that rank's error and
// in rank 0's timeout error.
func TestFileRendezvousReportsRejectionReason(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*World)
		want   string
	}{
		{"another token", func(w *World) { w.Token = "other" }, "the shared secret does not match"},
		{"no token", func(w *World) { w.Token = "" }, "the shared secret does not match"},
		{"another world", func(w *World) { w.Size = 4 }, "the joining rank has world size 4, but rank 0 has world size 3"},
		{"the rank of another", func(w *World) { w.Rank = 1 }, "rank 1 has already joined from "},
	} {
		t.Run(c.name, func(t *testing.T) {
			world := fileWorlds(t, 3)
			ctx := manualDeadlineContext{t.Context(), make(chan struct{})}
			first := make(chan []joinResult)
			go func() { first <- joinAll(ctx, world[0]) }()
			n := waitForFile(t, world[0])
			if _, m, err := dialFromFile(t, n, world[1]); err != nil || m.Kind != "accepted" {
				t.Fatalf(`handshake reply = %+v, %v, want kind "accepted"`, m, err)
			}
			w := world[2]
			c.change(&w)
			_, err := Join(testContext(t), w)
			if err == nil || !strings.Contains(err.Error(), "rank 0 at "+n.Addr+" rejected rank") || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v, want %q", err, c.want)
			}
			close(ctx.done)
			err = (<-first)[0].err
			for _, want := range []string{"rank 2 (world size 3) did not join within 30s; ", "was rejected: " + c.want} {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("rank 0: %v, want %q", err, want)
				}
			}
			checkFileRemoved(t, world[0])
		})
	}
}

// Knowing rank 0's address is not enough to join. A rank needs both the secret from the rendezvous file and the
// correct token.
func TestJoinRequiresSecretFromFile(t *testing.T) {
	world := fileWorlds(t, 2)
	first := make(chan []joinResult)
	go func() { first <- joinAll(testContext(t), world[0]) }()
	n := waitForFile(t, world[0])
	_, err := Join(testContext(t), World{Rank: 1, Size: 2, Addr: n.Addr, Token: world[1].Token})
	if err == nil || !strings.Contains(err.Error(), "rejected rank 1: the joining rank belongs to a different run") {
		t.Errorf("by the address alone: %v", err)
	}
	guessed := world[1]
	guessed.Token = "guessed"
	if _, m, err := dialFromFile(t, n, guessed); err != nil || m.Kind != "refused" {
		t.Errorf(`reply to a wrong token = %+v, %v, want kind "refused"`, m, err)
	}
	closeAll(t, requireAllJoined(t, append(joinAll(testContext(t), world[1]), <-first...)))
}

// If one rank never joins, Join fails on all other ranks with an error that identifies it, and rank 0 removes the
// rendezvous file.
func TestFileRendezvousReportsMissingRank(t *testing.T) {
	t.Parallel()
	var world []World
	untilTimeout(t, func(ctx context.Context) (err error) {
		world = fileWorlds(t, 4)
		for _, j := range joinAll(ctx, world[:3]...) {
			err = errors.Join(err, checkMessage(j.err, "rank 3 (world size 4) did not join within "))
		}
		return err
	})
	checkFileRemoved(t, world[0])
}
