//go:build unix

package rendezvous

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
)

// newInheritableListener returns the file descriptor and address of a new listening socket. Like a socket inherited
// from a launcher, it is not close-on-exec.
func newInheritableListener(t *testing.T) (fd int, addr string) {
	l := freeport.Listen(t)
	defer l.Close()
	f, err := l.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if fd, err = unix.Dup(int(f.Fd())); err != nil {
		t.Fatal(err)
	}
	return fd, l.Addr().String()
}

func TestStoreUsesAndClosesInheritedListener(t *testing.T) {
	fd, addr := newInheritableListener(t)
	world := []World{{Size: 2, Addr: addr, ListenFD: fd}, {Rank: 1, Size: 2, Addr: addr}}
	var all []*Store
	for _, j := range joinAll(testContext(t), world[1], world[0]) {
		if j.err != nil {
			t.Fatal(j.err)
		}
		all = append(all, j.Store)
	}
	closeAll(t, all)
	// A leaked descriptor would keep the port open.
	if c, err := net.Dial("tcp", addr); err == nil {
		c.Close()
		t.Errorf("%s is still open", addr)
	}
}

// FromEnv marks the inherited listening socket close-on-exec, so that it does not leak into child processes.
func TestFromEnvSetsCloseOnExecOnListener(t *testing.T) {
	fd, addr := newInheritableListener(t)
	defer unix.Close(fd)
	for name, value := range map[string]string{"RANK": "0", "WORLD_SIZE": "2", "LOCAL_RANK": "", "LOCAL_WORLD_SIZE": "", "SHARDFEED_ADDR": addr, "SHARDFEED_LISTEN_FD": strconv.Itoa(fd)} {
		t.Setenv(name, value)
	}
	w, err := FromEnv()
	if err != nil || w.ListenFD != fd || w.Addr != addr {
		t.Fatalf("FromEnv() = %+v, %v, want the listener's descriptor and address", w, err)
	}
	if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err != nil || flags&unix.FD_CLOEXEC == 0 {
		t.Errorf("flags %#x, %v", flags, err)
	}
}

func TestJoinRejectsInvalidListenFD(t *testing.T) {
	file, err := unix.Open(os.DevNull, unix.O_RDONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, fd := range []int{file, 1 << 19} {
		_, err := Join(testContext(t), World{Size: 2, Addr: "127.0.0.1:1", ListenFD: fd})
		if err == nil || !strings.Contains(err.Error(), "is not a listening socket") || !strings.Contains(err.Error(), "SHARDFEED_LISTEN_FD") {
			t.Errorf("Join with ListenFD %d returned %v, want an error that it is not a listening socket", fd, err)
		}
	}
}

// When several ranks fail, rank 0 reports only the first failure to the launcher through ReportFD.
func TestFirstFailureIsReportedToLauncher(t *testing.T) {
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	world := tcpWorlds(t, 3)
	world[0].ReportFD = int(write.Fd())
	all := joinAll(testContext(t), world...)
	all[2].link.Close()
	<-all[0].Failed()
	all[1].Fail(errors.New("disk full"))
	for _, j := range all {
		j.Close()
	}
	write.Close()
	if text, err := io.ReadAll(read); err != nil || string(text) != "join 0\njoined 0\nfailed 2\n" {
		t.Errorf("reports = %q (error %v), want the join of rank 0 and only the failure of rank 2", text, err)
	}
}

// If ReportFD refers to a regular file, as can happen when the descriptor number is reused, the Store must not write
// to it.
func TestReportFDIsIgnoredIfRegularFile(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "data"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	s, err := Join(testContext(t), World{Size: 1, ReportFD: int(f.Fd())})
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
	if info, err := f.Stat(); err != nil || info.Size() != 0 {
		t.Errorf("file info = %+v (error %v), want size 0", info, err)
	}
}

// If a rank does not respond, the failure reported to the launcher identifies that rank, not the rank that timed out
// waiting for it.
func TestUnresponsiveRankIsReportedToLauncher(t *testing.T) {
	soonOver := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		t.Cleanup(cancel)
		return ctx
	}
	for _, c := range []struct {
		name, want string
		run        func(world []World)
	}{
		{"blamed", "failed 1", func(world []World) {
			all := joinAll(testContext(t), world...)
			all[0].FailRank(1, errors.New("it has not arrived"))
			for _, s := range all {
				s.Close()
			}
		}},
		{"blamed for nothing, or too late", "", func(world []World) {
			all := joinAll(testContext(t), world...)
			all[0].FailRank(1, nil)
			for _, s := range all[1:] {
				s.Close()
			}
			all[0].Close()
			all[0].FailRank(1, errors.New("it has not arrived"))
		}},
		{"missing", "failed 1", func(world []World) {
			if _, err := Join(soonOver(), world[0]); err == nil || !strings.Contains(err.Error(), "ranks 1, 2 (world size 3) did not join") {
				t.Errorf("rank 0: %v", err)
			}
		}},
		{"rank 0 missing", "failed 0", func(world []World) {
			world[2].ReportFD, world[0].ReportFD = world[0].ReportFD, 0
			if _, err := Join(soonOver(), world[2]); err == nil || !strings.Contains(err.Error(), "could not connect to rank 0") {
				t.Errorf("rank 2: %v", err)
			}
		}},
	} {
		read, write, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		world := tcpWorlds(t, 3)
		world[0].ReportFD = int(write.Fd())
		c.run(world)
		write.Close()
		text, err := io.ReadAll(read)
		read.Close()
		first := ""
		for line := range strings.Lines(string(text)) {
			if first == "" && strings.HasPrefix(line, "failed") {
				first = strings.TrimSpace(line)
			}
		}
		if err != nil || first != c.want {
			t.Errorf("%s: %q (%v), want %q first", c.name, text, err, c.want)
		}
	}
}
