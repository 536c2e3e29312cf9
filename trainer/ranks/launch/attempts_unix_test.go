//go:build unix

package launch

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/netns"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// printRestartEnv runs in a rank's process and prints the environment variables related to restarts. Rank 1 then
// exits with status 3 if the restart count is less than os.Args[1].
func printRestartEnv() {
	attempt := os.Getenv("TORCHELASTIC_RESTART_COUNT")
	printLine("count", rank, attempt, os.Getenv("TORCHELASTIC_MAX_RESTARTS"), os.Getenv("TORCHELASTIC_RUN_ID"),
		os.Getenv("SHARDFEED_TOKEN"), os.Getenv("SHARDFEED_ADDR"))
	if n, _ := strconv.Atoi(attempt); rank == "1" && strconv.Itoa(n) < os.Args[1] {
		os.Exit(3)
	}
}

// withoutPIDs returns the text of err with every process ID replaced by "N".
func withoutPIDs(err error) string {
	return regexp.MustCompile(`pid \d+`).ReplaceAllString(fmt.Sprint(err), "pid N")
}

func TestFailedRunIsRetriedUpToMaxRestarts(t *testing.T) {
	for _, c := range []struct {
		restarts     int
		well         string // the first attempt that succeeds
		attempts     int
		want, hooked string
	}{
		{0, "0", 1, "<nil>", ""},
		{3, "0", 1, "<nil>", ""},
		{3, "2", 3, "<nil>", "1: launch: rank 1 (pid N): exit status 3\n2: launch: rank 1 (pid N): exit status 3\n"},
		{0, "9", 1, "launch: rank 1 (pid N): exit status 3", ""},
		{1, "9", 2, "launch: attempt 0: rank 1 (pid N): exit status 3\nattempt 1: rank 1 (pid N): exit status 3", "1: launch: rank 1 (pid N): exit status 3\n"},
	} {
		hooked := ""
		cfg := helperConfig("count", 2, c.well)
		cfg.MaxRestarts = c.restarts
		cfg.Restarted = func(attempt int, err error) { hooked += fmt.Sprintf("%d: %s\n", attempt, withoutPIDs(err)) }
		s := runInBackground(t, cfg)
		var said [][]string
		for range 2 * c.attempts {
			_, words := s.nextLine("count")
			said = append(said, strings.Fields(words))
		}
		s.checkAllExited()
		err := <-s.result
		if got := withoutPIDs(err); got != c.want {
			t.Errorf("%d restarts, well in attempt %s:\n got %s\nwant %s", c.restarts, c.well, got, c.want)
		}
		if hooked != c.hooked {
			t.Errorf("%d restarts, well in attempt %s: the hook was called with\n%swant\n%s", c.restarts, c.well, hooked, c.hooked)
		}
		for i, got := range said {
			if want := []string{strconv.Itoa(i / 2), strconv.Itoa(c.restarts), said[0][2]}; strings.Join(got[:3], " ") != strings.Join(want, " ") {
				t.Errorf("attempt %d: %v, want %v", i/2, got, want)
			}
			if first := said[i/2*2]; got[3] != first[3] || got[4] != first[4] {
				t.Errorf("attempt %d: the ranks disagree: %v, %v", i/2, got, first)
			}
			if i >= 2 && got[3] == said[i-2][3] {
				t.Errorf("attempt %d has the token of the one before: %v", i/2, got)
			}
		}
	}
}

// Run does not restart the ranks once its context is canceled.
func TestNoRestartAfterContextIsCanceled(t *testing.T) {
	cause := errors.New("enough")
	cfg := helperConfig("hold", 2)
	cfg.MaxRestarts = 5
	s := runInBackground(t, cfg)
	s.readRankPIDs(2)
	s.cancel(cause)
	if failed := s.waitForError(); !errors.Is(failed, cause) || len(failed.Earlier) != 0 {
		t.Errorf("Run returned %v, want the cancellation cause and no restart", failed)
	}
	cfg = helperConfig("count", 2, "9")
	cfg.MaxRestarts = 5
	ctx, cancel := context.WithCancelCause(t.Context())
	cfg.Restarted = func(int, error) { cancel(cause) }
	cfg.Stdout = cfg.Stderr
	err := Run(ctx, cfg)
	if want := "launch: attempt 0: rank 1 (pid N): exit status 3\nattempt 1: the ranks were terminated: enough"; withoutPIDs(err) != want || !errors.Is(err, cause) {
		t.Errorf("\n got %s\nwant %s", withoutPIDs(err), want)
	}
}

// If Run cannot start the ranks, it returns an error without retrying. The error includes the failures of earlier
// attempts.
func TestStartupFailureIsNotRetried(t *testing.T) {
	cfg := helperConfig("count", 2, "9")
	cfg.Stdout = cfg.Stderr
	cfg.MaxRestarts = 5
	cfg.LogDir = os.DevNull + "/logs"
	cfg.Restarted = func(attempt int, err error) { t.Errorf("attempt %d after %v", attempt, err) }
	if err := Run(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "launch: failed to redirect the output of rank 0: mkdir /dev/null") {
		t.Error(err)
	}
	cfg.LogDir = ""
	cfg.MasterPort = freeport.Port(t)
	var taken net.Listener
	cfg.Restarted = func(int, error) {
		var err error
		if taken, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", cfg.MasterPort)); err != nil {
			t.Fatal(err)
		}
	}
	err := Run(t.Context(), cfg)
	taken.Close()
	if text := withoutPIDs(err); !strings.HasPrefix(text, "launch: attempt 0: rank 1 (pid N): exit status 3\nattempt 1: ") || !strings.Contains(text, "in use") {
		t.Errorf("Run returned %q, want the failure of attempt 0 and a port conflict in attempt 1", text)
	}
}

// waitForSignalByRank blocks until the process is signaled. Rank 0 handles the signal and exits successfully. The
// other ranks do so only if os.Args[1] is "polite", and are otherwise killed by the signal.
func waitForSignalByRank() {
	if rank == "0" || os.Args[1] == "polite" {
		waitForTerminationSignal()
	} else {
		sleepUntilKilled()
	}
}

// Once one rank has exited successfully, Run terminates any rank that is still running after Config.Timeout, and
// reports it as failed.
func TestStragglerIsTerminatedAfterTimeout(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		how, want string
		stop      bool
	}{
		{"polite", "exit status 0", false},
		{"hold", "signal: terminated", false},
		{"hold", "signal: terminated", true},
	} {
		cfg := helperConfig("late", 2, c.how)
		cfg.Timeout = 50 * time.Millisecond
		if c.stop {
			cfg.Timeout = time.Second
		}
		s := runInBackground(t, cfg)
		pids := s.readRankPIDs(2)
		if c.stop {
			syscall.Kill(pids["1"], syscall.SIGSTOP)
		}
		syscall.Kill(pids["0"], syscall.SIGTERM)
		failed := s.waitForError()
		want := fmt.Sprintf("launch: rank 1 (pid N): still running %v after another rank had exited successfully; %s (after it was asked to terminate)", cfg.Timeout, c.want)
		if got := withoutPIDs(failed); got != want {
			t.Errorf("\n got %s\nwant %s", got, want)
		}
	}
	// Timeout has no effect until a rank has succeeded, or if the other ranks exit in time.
	cfg := helperConfig("hold", 2)
	cfg.Timeout = 50 * time.Millisecond
	s := runInBackground(t, cfg)
	syscall.Kill(s.readRankPIDs(2)["1"], syscall.SIGKILL)
	if failed := s.waitForError(); failed.Failures[0].Rank != 1 || failed.Failures[0].Late != 0 || failed.Failures[1].Late != 0 {
		t.Errorf("Run returned %v, want rank 1 to fail first and no rank to time out", failed)
	}
	// After a failure, the other ranks have one second to exit, regardless of Timeout.
	// An attempt counts only if rank 1 died well before the timeout, so a busy machine may need several.
	for deadline, isInTime := time.Now().Add(timeouts.Hang), false; !isInTime; {
		if time.Now().After(deadline) {
			t.Fatal("no attempt killed rank 1 in time")
		}
		cfg = helperConfig("late", 3, "hold")
		cfg.Timeout = time.Second
		s = runInBackground(t, cfg)
		pids := s.readRankPIDs(3)
		began := time.Now()
		syscall.Kill(pids["0"], syscall.SIGTERM)
		if !waitForExit(pids["0"]) {
			t.Error("rank 0 is left")
		}
		syscall.Kill(pids["1"], syscall.SIGKILL)
		isInTime = waitForExit(pids["1"]) && time.Since(began) < cfg.Timeout/2
		failed := s.waitForError()
		isExpected := len(failed.Failures) == 2 && failed.Failures[0].Rank == 1 && failed.Failures[1].Late == 0
		if isInTime && !isExpected {
			t.Errorf("Run returned %v, want 2 failures, with rank 1 first and no timeout", failed)
		}
	}
	cfg = helperConfig("well", 3)
	cfg.Timeout = time.Minute
	s = runInBackground(t, cfg)
	s.checkAllExited()
	if err := <-s.result; err != nil {
		t.Error(err)
	}
}

// printReceivedSignals starts a child process and waits for two SIGUSR1 or SIGUSR2 signals. It prints each signal and
// whether the child is still running.
func printReceivedSignals() {
	got := make(chan os.Signal, 1)
	signal.Notify(got, syscall.SIGUSR1, syscall.SIGUSR2)
	child := exec.Command("sleep", "1000")
	if err := child.Start(); err != nil {
		panic(err)
	}
	printLine("rank", rank, os.Getpid())
	for range 2 {
		s := <-got
		ended, err := syscall.Wait4(child.Process.Pid, nil, syscall.WNOHANG, nil)
		printLine("signal", rank, s, ended == 0, err)
	}
}

// Run forwards Config.Signals to the ranks but not to their children.
func TestSignalsAreForwardedToRanks(t *testing.T) {
	t.Parallel()
	signals := make(chan os.Signal)
	cfg := helperConfig("signalled", 2)
	cfg.Signals = signals
	s := runInBackground(t, cfg)
	s.readRankPIDs(2)
	for _, sent := range []os.Signal{syscall.SIGUSR2, syscall.SIGUSR1} {
		signals <- sent
		for range 2 {
			if who, words := s.nextLine("signal"); words != sent.String()+" true <nil>" {
				t.Errorf("rank %s: %s, want %v", who, words, sent)
			}
		}
	}
	close(signals)
	s.checkAllExited()
	if err := <-s.result; err != nil {
		t.Error(err)
	}
}

// If a signal cancels the launcher's context, Run sends the same signal to the ranks.
func TestRanksReceiveSignalThatInterruptedLauncher(t *testing.T) {
	for _, sent := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		out, cmd := startLauncher(t, "polite")
		out.readRankPIDs(2)
		cmd.Process.Signal(sent)
		for range 2 {
			if who, words := out.nextLine("told"); words != sent.String() {
				t.Errorf("rank %s was told %s, want %v", who, words, sent)
			}
		}
		if _, words := out.nextLine("returned"); words != fmt.Sprintf("launch: the ranks were terminated: %v signal received", sent) {
			t.Errorf("Run returned %q, want termination by the signal that was sent", words)
		}
		out.checkAllExited()
	}
}

// If a signal both kills the ranks and cancels the context, the signal is reported as the cause, regardless of which
// event Run notices first.
func TestSignalTakesPrecedenceOverRankFailures(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("interrupt signal received")) // like signal.NotifyContext
	for range 100 {
		r := &supervisor{cfg: Config{Nproc: 2}, exits: make(chan Failure, 2)}
		r.exits <- Failure{Rank: 1, Exit: 1}
		r.exits <- Failure{Rank: 0, Exit: 1}
		if ends, cause := r.wait(ctx); cause != context.Cause(ctx) || len(ends) != 2 {
			t.Fatalf("the cause is %v, want the signal", cause)
		}
	}
}

// If the ranks exit while the launcher is suspended by SIGSTOP, the launcher still collects their exit statuses after
// SIGCONT.
func TestSuspendedLauncherCollectsExitStatuses(t *testing.T) {
	out, cmd := startLauncher(t, "polite")
	pids := out.readRankPIDs(2)
	cmd.Process.Signal(syscall.SIGSTOP)
	for !strings.HasPrefix(psColumn(cmd.Process.Pid, "stat"), "T") {
	}
	for _, pid := range pids {
		syscall.Kill(pid, syscall.SIGTERM)
	}
	out.nextLine("told")
	out.nextLine("told")
	cmd.Process.Signal(syscall.SIGCONT)
	if _, words := out.nextLine("returned"); words != "<nil>" {
		t.Errorf("Run returned %q, want nil", words)
	}
	out.checkAllExited()
}

// listenOnMasterPort makes rank 0 listen on MASTER_PORT, as programs that do not use package rendezvous do, and
// prints the addresses from its environment.
func listenOnMasterPort() {
	if rank != "0" {
		return
	}
	l, err := net.Listen("tcp", net.JoinHostPort(os.Getenv("MASTER_ADDR"), os.Getenv("MASTER_PORT")))
	if err != nil {
		panic(err)
	}
	printLine("port", os.Getenv("MASTER_PORT"), os.Getenv("SHARDFEED_ADDR"), os.Getenv("MASTER_ADDR"))
	l.Close()
}

// The launched program can listen on MASTER_PORT. SHARDFEED_ADDR uses a different port, which the launcher keeps open
// so that no other process can take it.
func TestMasterPortIsAvailableToProgram(t *testing.T) {
	for _, host := range []string{"", "localhost"} {
		cfg := helperConfig("bind", 2)
		cfg.MasterAddr, cfg.MasterPort = host, freeport.Port(t)
		if host == "" {
			host = "127.0.0.1"
		}
		s := runInBackground(t, cfg)
		port, words := s.nextLine("port")
		ours, master, _ := strings.Cut(words, " ")
		if port != strconv.Itoa(cfg.MasterPort) || master != host || strings.HasSuffix(ours, ":"+port) {
			t.Errorf("MASTER_PORT=%s SHARDFEED_ADDR=%s MASTER_ADDR=%s", port, ours, master)
		}
		s.checkAllExited()
		if err := <-s.result; err != nil {
			t.Error(err)
		}
		cfg.Args, cfg.Env = helperConfig("well", 2).Args, helperConfig("well", 2).Env
		s = runInBackground(t, cfg)
		s.readRankPIDs(2)
		s.checkAllExited()
		if err := <-s.result; err != nil {
			t.Error(err)
		}
	}
	s := runInBackground(t, helperConfig("bind", 1))
	if port, words := s.nextLine("port"); strings.Contains(words, port) {
		t.Errorf("the listener of %s is in the way of port %s", words, port)
	}
	s.checkAllExited()
	if err := <-s.result; err != nil {
		t.Error(err)
	}
}

func TestUnusableMasterAddressOrPortIsRejected(t *testing.T) {
	if !netns.Private(t) {
		return
	}
	for _, addr := range []string{"127.0.0.1:0", "0.0.0.0:0", "[::]:0"} {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			t.Skip(err)
		}
		cfg := helperConfig("hold", 2)
		cfg.MasterPort = l.Addr().(*net.TCPAddr).Port
		owner := fmt.Sprintf(" by %s (pid %d)", psColumn(os.Getpid(), "comm"), os.Getpid())
		if portable.Enabled() {
			owner = "" // only /proc identifies the owner
		}
		want := fmt.Sprintf("launch: port %d on 127.0.0.1 is in use%s; choose a different port, or omit it to use a free one", cfg.MasterPort, owner)
		if err := Run(t.Context(), cfg); fmt.Sprint(err) != want {
			t.Errorf("\n got %v\nwant %s", err, want)
		}
		l.Close()
	}
	for _, c := range []struct {
		addr string
		port int
		want string
	}{
		{"", 65536, "launch: invalid port 65536: must be between 1 and 65535"},
		{"", -1, "launch: invalid port -1"},
		{"192.0.2.1", 0, "launch: 192.0.2.1 is not an address of this machine"}, // reserved by RFC 5737
		{"127.0.0.1:1", 0, "launch: listen tcp"},
	} {
		cfg := helperConfig("hold", 2)
		cfg.MasterAddr, cfg.MasterPort = c.addr, c.port
		if err := Run(t.Context(), cfg); err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%v, want %s", err, c.want)
		}
	}
}

func TestCPUCountRespectsGOMAXPROCS(t *testing.T) {
	// GOMAXPROCS may exceed the number of CPUs.
	more := runtime.NumCPU() + 3
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(more))
	if n := CPUs(); n != more {
		t.Errorf("%d with GOMAXPROCS=%d", n, more)
	}
	runtime.SetDefaultGOMAXPROCS()
	if n := CPUs(); n < 1 || n > runtime.NumCPU() {
		t.Errorf("%d by default, with %d processors", n, runtime.NumCPU())
	}
}
