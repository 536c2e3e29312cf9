package rendezvous

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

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
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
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
type process struct {
	*exec.Cmd
	in  io.Writer
	out *bufio.Scanner
}

// startRank starts a subprocess for rank w.Rank. The subprocess waits for a line on stdin before it calls Join.
func start(t *testing.T, w World) process {
	t.Helper()
	place := "tcp://" + w.Addr
	if w.File != "" {
		place = "file://" + w.File
	}
	p := process{Cmd: exec.Command(os.Args[0])}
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
	p.says(t, "ready")
	return p
}

func (p process) says(t *testing.T, want string) {
	t.Helper()
	if !p.out.Scan() || p.out.Text() != want {
		t.Fatalf("it said %q, want %q", p.out.Text(), want)
	}
}

// sendNewline tells the subprocess to proceed: first to call Join, and then to call Close.
func (p process) next() { fmt.Fprintln(p.in) }

// suspend sends SIGSTOP to the process and waits until it has stopped.
func (p process) stop(t *testing.T) {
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
var places = map[string]func(*testing.T, int) []World{"tcp": worlds, "file": fileWorlds}

// Ranks in separate processes can join through a tcp:// or file:// URL, and then exit cleanly.
func TestProcesses(t *testing.T) {
	t.Parallel()
	for name, place := range places {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := place(t, 3)
			var all []process
			for _, w := range world {
				p := start(t, w)
				p.next()
				all = append(all, p)
			}
			for _, p := range all {
				p.says(t, "joined")
			}
			for _, p := range all {
				p.next()
			}
			for rank, p := range all {
				if err := p.Wait(); err != nil {
					t.Errorf("rank %d: %v", rank, err)
				}
			}
			if world[0].File != "" {
				gone(t, world[0])
			}
		})
	}
}

// If a rank is suspended by SIGSTOP before it joins, Join fails on the other ranks with an error that identifies it.
func TestStoppedBeforeJoin(t *testing.T) {
	t.Parallel()
	for name, place := range places {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := place(t, 3)
			start(t, world[1]).stop(t)
			for i, j := range join(brief(t), world[0], world[2]) {
				if j.err == nil || !strings.Contains(j.err.Error(), "rank 1 (world size 3) did not join within ") {
					t.Errorf("rank %d: %v", 2*i, j.err)
				}
			}
		})
	}
}

// If rank 0 is suspended by SIGSTOP while listening, the other ranks report that they could not connect to it. They
// must not describe its rendezvous file as stale.
func TestStoppedRank0(t *testing.T) {
	t.Parallel()
	for name, place := range places {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := place(t, 3)
			zero := start(t, world[0])
			zero.next()
			want := "accepted the connection but did not respond"
			if world[0].File != "" {
				written(t, world[0])
				want = "pid " + strconv.Itoa(zero.Process.Pid)
			} else {
				reach(t, world[0]).Close()
			}
			zero.stop(t)
			for i, j := range join(brief(t), world[1:]...) {
				if j.err == nil || !strings.Contains(j.err.Error(), "could not connect to rank 0 ") || !strings.Contains(j.err.Error(), want) || strings.Contains(j.err.Error(), "stale") {
					t.Errorf("rank %d: %v, want %q", i+1, j.err, want)
				}
			}
		})
	}
}

// Rank 0 accepts rank 1 and is then suspended by SIGSTOP. Rank 1, which is waiting for the remaining rank, must
// report that rank 0 has stopped responding.
func TestStoppedRank0LetIn(t *testing.T) {
	t.Parallel()
	world := worlds(t, 3)
	zero := start(t, world[0])
	zero.next()
	s := newStore(world[1])
	first, err := s.dial(soon(t), "within 20s")
	if err != nil || first.Kind != "accepted" {
		t.Fatalf(`handshake reply = %+v, %v, want kind "accepted"`, first, err)
	}
	zero.stop(t)
	go s.receive(first)
	began := time.Now()
	err = s.waitForAllRanks(brief(t), "within 1s")
	if want := fmt.Sprintf("rank 0 (%s, pid %d) at %s has stopped responding", hostname(), zero.Process.Pid, world[0].Addr); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%v, want %q", err, want)
	}
	if d := time.Since(began); d > 10*time.Second {
		t.Errorf("it took %v", d)
	}
	s.link.Close()
}

// Join waits while rank 0 is suspended by SIGSTOP, and succeeds once rank 0 receives SIGCONT.
func TestContinuedRank0(t *testing.T) {
	t.Parallel()
	for name, place := range places {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := place(t, 2)
			zero := start(t, world[0])
			zero.next()
			if world[0].File != "" {
				written(t, world[0])
			} else {
				reach(t, world[0]).Close()
			}
			zero.stop(t)
			other := make(chan []joined)
			go func() { other <- join(soon(t), world[1]) }()
			select {
			case j := <-other:
				t.Fatalf("rank 1: %v", j[0].err)
			case <-time.After(time.Second):
			}
			if err := zero.Process.Signal(syscall.SIGCONT); err != nil {
				t.Fatal(err)
			}
			zero.says(t, "joined")
			s := alone(t, <-other)
			zero.next()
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
func alone(t *testing.T, all []joined) *Store {
	t.Helper()
	if all[0].err != nil {
		t.Fatal(all[0].err)
	}
	return all[0].Store
}

// A process that is suspended by SIGSTOP must not be mistaken for a dead machine, because its kernel still answers
// TCP keepalives. The test waits for three times the connection's timeout.
func TestStoppedIsNotDead(t *testing.T) {
	t.Parallel()
	world := worlds(t, 2)
	zero := start(t, world[0])
	zero.next()
	s := alone(t, join(soon(t), world[1]))
	zero.says(t, "joined")
	c := s.link.Conn.(interface{ NetConn() net.Conn }).NetConn().(*net.TCPConn)
	if err := c.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 1}); err != nil {
		t.Fatal(err)
	}
	raw, err := c.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	raw.Control(func(fd uintptr) {
		if err := unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 1000); err != nil {
			t.Error(err)
		}
	})
	zero.stop(t)
	if err := s.Set(soon(t), "key", []byte("value")); err != nil {
		t.Error(err)
	}
	select {
	case <-s.Failed():
		t.Error(s.Err())
	case <-time.After(3 * time.Second):
	}
	if err := zero.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if got, err := s.Get(soon(t), "key"); err != nil || string(got) != "value" {
		t.Errorf(`Get = %q, %v, want "value"`, got, err)
	}
	zero.next()
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// If a rank is suspended by SIGSTOP, Close on rank 0 times out after 5 seconds. Close on any other rank succeeds.
func TestStoppedInClose(t *testing.T) {
	t.Parallel()
	for _, stopped := range []int{0, 1} {
		t.Run(fmt.Sprint(stopped), func(t *testing.T) {
			t.Parallel()
			world := worlds(t, 3)
			p := start(t, world[stopped])
			p.next()
			world = append(world[:stopped], world[stopped+1:]...)
			all := join(soon(t), world...)
			p.says(t, "joined")
			p.stop(t)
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
				if d := time.Since(began); d > 15*time.Second {
					t.Errorf("rank %d left after %v", s.world.Rank, d)
				}
			}
		})
	}
}

// A killed rank 0 leaves its rendezvous file behind. A rank that finds the file reports the host and pid that wrote
// it, and the next run replaces the file.
func TestKilledRank0(t *testing.T) {
	t.Parallel()
	world := fileWorlds(t, 2)
	zero := start(t, world[0])
	zero.next()
	n := written(t, world[0])
	zero.Process.Kill()
	zero.Wait()
	if left, err := addrfile.Read(world[0].File); err != nil || left != n {
		t.Fatalf("Read = %+v, %v, want the file that the killed rank wrote", left, err)
	}
	_, err := Join(brief(t), world[1])
	for _, want := range []string{"the rendezvous file may be stale", fmt.Sprintf("(%s, pid %d, %s)", hostname(), zero.Process.Pid, n.Time.Format(time.RFC3339)), "refused", "through the rendezvous file " + world[1].File + " within ", "check that rank 0 is running"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	if strings.Contains(fmt.Sprint(err), "LOCAL_RANK") {
		t.Errorf("the error mentions LOCAL_RANK although this machine wrote the file: %v", err)
	}
	closeAll(t, met(t, join(soon(t), world...)))
	gone(t, world[0])
}
