//go:build unix

package rendezvous

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous/internal/addrfile"
)

const urlVariable = "RENDEZVOUS_TEST_URL"

// TestMain makes the test binary act as a rank if RENDEZVOUS_TEST_URL is set. The rank calls Join after reading one
// line from stdin, and Close after reading a second line.
func TestMain(m *testing.M) {
	url := os.Getenv(urlVariable)
	if url == "" {
		flag.Parse()
		flag.Set("test.parallel", "32") // parallel tests wait most of the time
		os.Exit(m.Run())
	}
	in := bufio.NewScanner(os.Stdin)
	fmt.Println("ready")
	in.Scan()
	w, err := FromURL(url)
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), 2*timeouts.Hang)
		defer cancel()
		var s *Store
		if s, err = Join(ctx, w); err == nil {
			fmt.Println("joined")
			in.Scan()
			err = s.Close()
		}
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

// rankProcess is a subprocess that runs one rank, controlled through its stdin and stdout.
type rankProcess struct {
	*exec.Cmd
	in  io.Writer
	out *bufio.Scanner
}

// startRank starts a subprocess for rank w.Rank. The subprocess waits for a line on stdin before it calls Join.
func startRank(t *testing.T, w World) rankProcess {
	t.Helper()
	place := "tcp://" + w.Addr
	if w.File != "" {
		place = "file://" + w.File
	}
	p := rankProcess{Cmd: exec.Command(os.Args[0])}
	p.Env = append(os.Environ(), "RANK=", "WORLD_SIZE=", "LOCAL_RANK=", "LOCAL_WORLD_SIZE=", "SHARDFEED_TOKEN="+w.Token,
		fmt.Sprintf("%s=%s?rank=%d&world_size=%d", urlVariable, place, w.Rank, w.Size))
	in, err := p.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := p.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p.in, p.out = in, bufio.NewScanner(out)
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Process.Kill()
		p.Wait()
	})
	p.expectLine(t, "ready")
	return p
}

func (p rankProcess) expectLine(t *testing.T, want string) {
	t.Helper()
	if !p.out.Scan() || p.out.Text() != want {
		t.Fatalf("it said %q, want %q", p.out.Text(), want)
	}
}

// sendNewline tells the subprocess to proceed: first to call Join, and then to call Close.
func (p rankProcess) sendNewline() { fmt.Fprintln(p.in) }

// suspend sends SIGSTOP to the process and waits until it has stopped.
func (p rankProcess) suspend(t *testing.T) {
	t.Helper()
	if err := p.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	var status syscall.WaitStatus
	if _, err := syscall.Wait4(p.Process.Pid, &status, syscall.WUNTRACED, nil); err != nil || !status.Stopped() {
		t.Fatalf("wait status = %v (error %v), want a stopped process", status, err)
	}
}

// rendezvousMethods maps each URL scheme to a function that creates the ranks' Worlds for it.
var rendezvousMethods = map[string]func(*testing.T, int) []World{"tcp": tcpWorlds, "file": fileWorlds}

// Ranks in separate processes can join through a tcp:// or file:// URL, and then exit cleanly.
func TestJoinFromSeparateProcesses(t *testing.T) {
	t.Parallel()
	for name, place := range rendezvousMethods {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := place(t, 3)
			var all []rankProcess
			for _, w := range world {
				p := startRank(t, w)
				p.sendNewline()
				all = append(all, p)
			}
			for _, p := range all {
				p.expectLine(t, "joined")
			}
			for _, p := range all {
				p.sendNewline()
			}
			for rank, p := range all {
				if err := p.Wait(); err != nil {
					t.Errorf("rank %d: %v", rank, err)
				}
			}
			if world[0].File != "" {
				checkFileRemoved(t, world[0])
			}
		})
	}
}

// If a rank is suspended by SIGSTOP before it joins, Join fails on the other ranks with an error that identifies it.
func TestJoinReportsSuspendedRankAsMissing(t *testing.T) {
	t.Parallel()
	for name, place := range rendezvousMethods {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := place(t, 3)
			startRank(t, world[1]).suspend(t)
			untilTimeout(t, func(ctx context.Context) error {
				both := joinAll(ctx, world[0], world[2])
				const want = "rank 1 (world size 3) did not join within "
				return errors.Join(checkMessage(both[0].err, want), checkMessage(both[1].err, want))
			})
		})
	}
}

// If rank 0 is suspended by SIGSTOP while listening, the other ranks report that they could not connect to it. They
// must not describe its rendezvous file as stale.
func TestJoinFailsIfRank0IsSuspended(t *testing.T) {
	t.Parallel()
	for name, place := range rendezvousMethods {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := place(t, 3)
			zero := startRank(t, world[0])
			zero.sendNewline()
			want := "accepted the connection but did not respond"
			if world[0].File != "" {
				waitForFile(t, world[0])
				want = "pid " + strconv.Itoa(zero.Process.Pid)
			} else {
				dialWhenListening(t, world[0]).Close()
			}
			zero.suspend(t)
			untilTimeout(t, func(ctx context.Context) (err error) {
				for i, j := range joinAll(ctx, world[1:]...) {
					if strings.Contains(fmt.Sprint(j.err), "stale") {
						return fmt.Errorf("rank %d calls the file stale: %v", i+1, j.err)
					}
					err = errors.Join(err, checkMessage(j.err, "could not connect to rank 0 ", want))
				}
				return err
			})
		})
	}
}

// Rank 0 accepts rank 1 and is then suspended by SIGSTOP. Rank 1, which is waiting for the remaining rank, must
// report that rank 0 has stopped responding.
func TestJoinFailsIfRank0IsSuspendedAfterHandshake(t *testing.T) {
	t.Parallel()
	world := tcpWorlds(t, 3)
	zero := startRank(t, world[0])
	zero.sendNewline()
	s := newStore(world[1])
	first, err := s.dial(testContext(t), "within 1m0s")
	if err != nil || first.Kind != "accepted" {
		t.Fatalf(`handshake reply = %+v, %v, want kind "accepted"`, first, err)
	}
	zero.suspend(t)
	go s.receive(first)
	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	err = s.waitForAllRanks(ctx, "within 1s")
	if want := fmt.Sprintf("rank 0 (%s, pid %d) at %s has stopped responding", hostname(), zero.Process.Pid, world[0].Addr); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%v, want %q", err, want)
	}
	if d := time.Since(began); d > timeouts.Hang/2 {
		t.Errorf("it took %v", d)
	}
	s.link.Close()
}

// Join waits while rank 0 is suspended by SIGSTOP, and succeeds once rank 0 receives SIGCONT.
func TestJoinSucceedsAfterRank0Resumes(t *testing.T) {
	t.Parallel()
	for name, place := range rendezvousMethods {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := place(t, 2)
			zero := startRank(t, world[0])
			zero.sendNewline()
			if world[0].File != "" {
				waitForFile(t, world[0])
			} else {
				dialWhenListening(t, world[0]).Close()
			}
			zero.suspend(t)
			other := make(chan []joinResult)
			go func() { other <- joinAll(testContext(t), world[1]) }()
			select {
			case j := <-other:
				t.Fatalf("rank 1: %v", j[0].err)
			case <-time.After(time.Second):
			}
			if err := zero.Process.Signal(syscall.SIGCONT); err != nil {
				t.Fatal(err)
			}
			zero.expectLine(t, "joined")
			s := requireFirstJoined(t, <-other)
			zero.sendNewline()
			if err := s.Close(); err != nil {
				t.Error(err)
			}
			if err := zero.Wait(); err != nil {
				t.Error(err)
			}
		})
	}
}

// requireFirstJoined returns the Store of the first result, and fails the test if that Join
// returned an error.
func requireFirstJoined(t *testing.T, all []joinResult) *Store {
	t.Helper()
	if all[0].err != nil {
		t.Fatal(all[0].err)
	}
	return all[0].Store
}

// If a rank is suspended by SIGSTOP, Close on rank 0 times out after 5 seconds. Close on any other rank succeeds.
func TestCloseWithSuspendedRank(t *testing.T) {
	t.Parallel()
	for _, stopped := range []int{0, 1} {
		t.Run(fmt.Sprint(stopped), func(t *testing.T) {
			t.Parallel()
			world := tcpWorlds(t, 3)
			p := startRank(t, world[stopped])
			p.sendNewline()
			world = append(world[:stopped], world[stopped+1:]...)
			all := joinAll(testContext(t), world...)
			p.expectLine(t, "joined")
			p.suspend(t)
			for _, s := range []*Store{all[1].Store, all[0].Store} { // close rank 0 last, if it runs in this process
				began := time.Now()
				err := s.Close()
				if s.world.Rank == 0 {
					if err == nil || !strings.Contains(err.Error(), "rank 1 did not disconnect within 5s") {
						t.Errorf("rank 0: %v", err)
					}
				} else if err != nil {
					t.Errorf("rank %d: %v", s.world.Rank, err)
				}
				if d := time.Since(began); d > timeouts.Hang/2 {
					t.Errorf("rank %d left after %v", s.world.Rank, d)
				}
			}
		})
	}
}

// A killed rank 0 leaves its rendezvous file behind. A rank that finds the file reports the host and pid that wrote
// it, and the next run replaces the file.
func TestKilledRank0LeavesReplaceableFile(t *testing.T) {
	t.Parallel()
	world := fileWorlds(t, 2)
	zero := startRank(t, world[0])
	zero.sendNewline()
	n := waitForFile(t, world[0])
	zero.Process.Kill()
	zero.Wait()
	if left, err := addrfile.Read(world[0].File); err != nil || left != n {
		t.Fatalf("Read = %+v, %v, want the file that the killed rank wrote", left, err)
	}
	untilTimeout(t, func(ctx context.Context) error {
		_, err := Join(ctx, world[1])
		if strings.Contains(fmt.Sprint(err), "LOCAL_RANK") {
			t.Errorf("the error mentions LOCAL_RANK although this machine wrote the file: %v", err)
		}
		return checkMessage(err, "the rendezvous file may be stale", fmt.Sprintf("(%s, pid %d, %s)", hostname(), zero.Process.Pid, n.Time.Format(time.RFC3339)),
			"refused", "through the rendezvous file "+world[1].File+" within ", "check that rank 0 is running")
	})
	closeAll(t, requireAllJoined(t, joinAll(testContext(t), world...)))
	checkFileRemoved(t, world[0])
}
