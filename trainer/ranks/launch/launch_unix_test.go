//go:build unix

package launch

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// TestMain lets the test binary act as a helper process. If the ROLE environment variable is set, it runs that entry
// of the roles map instead of the tests.
func TestMain(m *testing.M) {
	Init()
	if role := os.Getenv("ROLE"); role != "" {
		roles[role]()
		os.Exit(0)
	}
	// By default, a process built with -race sleeps for one second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	os.Exit(m.Run())
}

var rank = os.Getenv("RANK")

// printLine prints words to standard output in a single write, so that lines from different processes do not
// interleave.
func printLine(words ...any) { os.Stdout.WriteString(fmt.Sprintln(words...)) }

var roles = map[string]func(){
	// "exit" takes one exit status per rank as arguments, and exits with the status for this rank.
	"exit": func() {
		n, _ := strconv.Atoi(rank)
		status, _ := strconv.Atoi(os.Args[1+n])
		os.Exit(status)
	},
	// "hold" runs until it is killed.
	"hold": sleepUntilKilled,
	// "stubborn" ignores SIGTERM.
	"stubborn": func() {
		signal.Ignore(syscall.SIGTERM)
		sleepUntilKilled()
	},
	"polite":            waitForTerminationSignal,
	"parent":            startSleepingChild,
	"parent that holds": func() { startSleepingChild(); sleepUntilKilled() },
	"trainer":           joinAndWaitForFailure,
	// "panic" and "forget" are like "trainer", but rank 1 panics or exits without calling Close, respectively.
	"panic": func() {
		if rank == "1" {
			mustJoinRendezvous()
			panic("out of cheese")
		}
		joinAndWaitForFailure()
	},
	// "fail" is like "trainer", but rank 1 calls Fail and exits only when it is signaled.
	"fail": func() {
		if rank == "1" {
			store := mustJoinRendezvous()
			store.Fail(errors.New("disk full"))
			waitForTerminationSignal()
			os.Exit(3)
		}
		joinAndWaitForFailure()
	},
	"forget": func() {
		if rank == "1" {
			mustJoinRendezvous()
			os.Exit(0)
		}
		joinAndWaitForFailure()
	},
	// "absent" takes a rank and an exit status as arguments. That rank exits while the other ranks wait for it to
	// join.
	"absent": func() {
		if os.Args[1] == rank {
			status, _ := strconv.Atoi(os.Args[2])
			os.Exit(status)
		}
		mustJoinRendezvous()
	},
	// "absent politely" is like "absent", but the waiting rank exits successfully on SIGTERM.
	"absent politely": func() {
		if rank == "1" {
			return
		}
		told := make(chan os.Signal, 1)
		signal.Notify(told, syscall.SIGTERM)
		go mustJoinRendezvous()
		<-told
	},
	// "babble" writes more garbage to ReportFD than a pipe can buffer.
	"babble": func() {
		syscall.Write(reportFDFromEnv(), []byte(strings.Repeat("z", 300_000)))
	},
	// "well" joins the rendezvous and closes the store.
	"well": func() {
		if err := mustJoinRendezvous().Close(); err != nil {
			panic(err)
		}
	},
	"environment": func() {
		for _, v := range os.Environ() {
			printLine("env", rank, v)
		}
		if stdin, err := os.Stdin.Read(make([]byte, 1)); stdin != 0 || err == nil {
			printLine("stdin", rank, stdin, err)
		}
	},
	// "launcher" launches two ranks with the role given as its first argument.
	"launcher": func() {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
		defer stop()
		printLine("launcher", "-", os.Getpid())
		err := Run(ctx, helperConfig(os.Args[1], 2, os.Args[2:]...))
		printLine("returned", "-", err)
	},
	"daemon":            func() { <-time.After(time.Hour) },
	"escape":            startDaemon,
	"escape that fails": func() { startDaemon(); os.Exit(3) },
	"escape that holds": func() { startDaemon(); sleepUntilKilled() },
	"count":             printRestartEnv,
	"late":              waitForSignalByRank,
	"signalled":         printReceivedSignals,
	"bind":              listenOnMasterPort,
	"write":             printSampleOutput,
	"flood":             printManyLines,
	"deaf":              startUntrackedDaemon,
	"long":              printLongLine,
	"linger":            printUnterminatedLine,
	"piped launcher":    launchUntilStdoutCloses,
}

func reportFDFromEnv() int {
	fd, err := strconv.Atoi(os.Getenv("SHARDFEED_REPORT_FD"))
	if err != nil {
		panic(err)
	}
	return fd
}

func sleepUntilKilled() {
	printLine("rank", rank, os.Getpid())
	<-time.After(time.Hour) // select {} would trigger the deadlock detector
}

// waitForTerminationSignal prints the process ID, waits for SIGTERM, SIGINT or SIGHUP, and prints the signal.
func waitForTerminationSignal() {
	told := make(chan os.Signal, 1)
	signal.Notify(told, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	printLine("rank", rank, os.Getpid())
	printLine("told", rank, <-told)
}

// startSleepingChild starts a long-running child process and prints its pid, without waiting for it.
func startSleepingChild() {
	child := exec.Command("sleep", "1000")
	child.Stdout = os.Stdout
	if err := child.Start(); err != nil {
		panic(err)
	}
	printLine("child", rank, child.Process.Pid)
}

// joinAndWaitForFailure joins the rendezvous and waits until another rank fails. It then prints the error and exits
// with status 1.
func joinAndWaitForFailure() {
	store := mustJoinRendezvous()
	<-store.Failed()
	printLine("error", rank, store.Err())
	os.Exit(1)
}

func mustJoinRendezvous() *rendezvous.Store {
	world, err := rendezvous.FromEnv()
	if err != nil {
		panic(err)
	}
	store, err := rendezvous.Join(context.Background(), world)
	if err != nil {
		panic(err)
	}
	// The test kills a rank once it has read every pid, so all ranks must print their pid before any of them
	// continues.
	printLine("rank", rank, os.Getpid())
	err = store.Set(context.Background(), rank, nil)
	for other := 0; err == nil && other < world.Size; other++ {
		_, err = store.Get(context.Background(), strconv.Itoa(other))
	}
	return store
}

// helperConfig returns a Config that launches nproc copies of the test binary, each of which runs the function
// roles[role].
func helperConfig(role string, nproc int, args ...string) Config {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "ROLE=") })
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		panic(err)
	}
	return Config{Nproc: nproc, Args: append([]string{testBinary}, args...), Env: append(env, "ROLE="+role), Stderr: null, Grace: timeouts.Hang / 2}
}

// outputReader reads the combined standard output of a test's subprocesses. It reaches EOF when the last of them has
// exited.
type outputReader struct {
	t     testing.TB
	read  *os.File
	lines *bufio.Scanner
	pids  []int
}

func newOutputPipe(t testing.TB) (*outputReader, *os.File) {
	t.Helper()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { read.Close(); write.Close() })
	read.SetReadDeadline(time.Now().Add(timeouts.Hang))
	return &outputReader{t: t, read: read, lines: bufio.NewScanner(read)}, write
}

// nextLine skips to the next output line of the form "<tag> <sender> <text>", and returns the sender and the text.
func (o *outputReader) nextLine(tag string) (sender, text string) {
	o.t.Helper()
	for o.lines.Scan() {
		fields := strings.SplitN(o.lines.Text(), " ", 3)
		if len(fields) < 3 {
			continue
		}
		if slices.Contains([]string{"rank", "child", "launcher"}, fields[0]) {
			pid, _ := strconv.Atoi(fields[2])
			o.pids = append(o.pids, pid)
		}
		if fields[0] == tag {
			return fields[1], fields[2]
		}
	}
	o.t.Fatalf("no %q was said: %v", tag, o.lines.Err())
	return "", ""
}

// nextPID skips to the next output line of the form "<tag> <sender> <pid>", and returns the sender and the pid.
func (o *outputReader) nextPID(tag string) (sender string, pid int) {
	o.t.Helper()
	sender, words := o.nextLine(tag)
	pid, err := strconv.Atoi(words)
	if err != nil {
		o.t.Fatal(err)
	}
	return sender, pid
}

// readRankPIDs waits until n ranks have printed their process IDs, and returns the IDs keyed by rank.
func (o *outputReader) readRankPIDs(n int) map[string]int {
	o.t.Helper()
	all := map[string]int{}
	for range n {
		who, pid := o.nextPID("rank")
		all[who] = pid
	}
	return all
}

// checkAllExited reads the output to EOF, and fails the test if any subprocess is still running.
func (o *outputReader) checkAllExited() {
	o.t.Helper()
	for o.lines.Scan() {
	}
	if err := o.lines.Err(); err != nil {
		o.t.Errorf("a process is left: %v", err)
	}
	for _, pid := range o.pids {
		if !waitForExit(pid) {
			o.t.Errorf("process %d is left", pid)
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// backgroundRun is a call to Run that executes in a separate goroutine.
type backgroundRun struct {
	*outputReader
	cancel context.CancelCauseFunc
	result chan error
}

func runInBackground(t testing.TB, cfg Config) *backgroundRun {
	t.Helper()
	ctx, cancel := context.WithCancelCause(t.Context())
	out, write := newOutputPipe(t)
	s := &backgroundRun{out, cancel, make(chan error, 1)}
	cfg.Stdout = write
	go func() {
		err := Run(ctx, cfg)
		write.Close()
		s.result <- err
	}()
	return s
}

// waitForError waits for all processes to exit, and returns Run's error. It fails the test unless the error is an
// *Error.
func (s *backgroundRun) waitForError() *Error {
	s.t.Helper()
	s.checkAllExited()
	err := <-s.result
	failed, ok := errors.AsType[*Error](err)
	if !ok {
		s.t.Fatalf("%v, want an *Error", err)
	}
	return failed
}

func TestRunReportsRankExitStatus(t *testing.T) {
	for _, c := range []struct {
		statuses string
		want     string // the text of the first failure
	}{
		{"0", ""},
		{"3", "rank 0 (pid N): exit status 3"},
		{"0 0 0", ""},
		{"0 3", "rank 1 (pid N): exit status 3"},
		{"255 0 0", "rank 0 (pid N): exit status 255"},
	} {
		statuses := strings.Fields(c.statuses)
		s := runInBackground(t, helperConfig("exit", len(statuses), statuses...))
		s.checkAllExited()
		err := <-s.result
		if c.want == "" {
			if err != nil {
				t.Errorf("exit statuses %s: Run returned %v, want nil", c.statuses, err)
			}
			continue
		}
		failed, ok := errors.AsType[*Error](err)
		if !ok || failed.Cause != nil {
			t.Errorf("exit statuses %s: Run returned %v, want an *Error without a Cause", c.statuses, err)
			continue
		}
		first := failed.Failures[0]
		if got := strings.Replace(first.String(), strconv.Itoa(first.PID), "N", 1); got != c.want {
			t.Errorf("%s: %s, want %s", c.statuses, got, c.want)
		}
		for _, f := range failed.Failures[1:] {
			if !f.Told { // on a busy machine, a healthy rank may take over a second and be terminated
				t.Errorf("exit statuses %s: unexpected additional failure: %v", c.statuses, f)
			}
		}
	}
}

// Run returns nil if all ranks succeed. It leaves no open file descriptor and
// no child process, not even a zombie.
func TestSuccessfulRunLeaksNoResources(t *testing.T) {
	descriptors := func() int {
		dir, err := os.Open("/dev/fd")
		if err != nil {
			t.Fatal(err)
		}
		defer dir.Close()
		all, err := dir.Readdirnames(0) // on macOS, ReadDir can fail on descriptors that it cannot stat
		if err != nil {
			t.Fatal(err)
		}
		return len(all)
	}
	cfg := helperConfig("exit", 2, "0", "0")
	before := 0
	for range 3 {
		if err := Run(t.Context(), cfg); err != nil {
			t.Error(err)
		}
		if pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); err != syscall.ECHILD {
			t.Errorf("a child is left: %d, %v", pid, err)
		}
		if n := descriptors(); before == 0 {
			before = n // the Go runtime may open descriptors during the first run
		} else if n > before {
			t.Errorf("%d descriptors after a run, %d before", n, before)
		}
	}
	for nproc := 1; nproc <= 4; nproc++ {
		s := runInBackground(t, helperConfig("well", nproc))
		if got := s.readRankPIDs(nproc); len(got) != nproc {
			t.Errorf("%d ranks: %v", nproc, got)
		}
		s.checkAllExited()
		if err := <-s.result; err != nil {
			t.Errorf("%d ranks: %v", nproc, err)
		}
	}
}

// If a rank dies, the surviving ranks receive an error that identifies it, and Run lists it first in Error.Failures.
func TestDeadRankIsReportedFirst(t *testing.T) {
	for _, c := range []struct {
		role, victim string
		kill         bool
		want         Failure
		say          string
	}{
		{"trainer", "0", true, Failure{Rank: 0, Exit: -1, Signal: "killed"}, "rank 0 ("},
		{"trainer", "1", true, Failure{Rank: 1, Exit: -1, Signal: "killed"}, "rank 1 ("},
		{"panic", "1", false, Failure{Rank: 1, Exit: 2}, "rank 1 ("},
	} {
		t.Run(c.role+" "+c.victim, func(t *testing.T) {
			s := runInBackground(t, helperConfig(c.role, 3))
			pids := s.readRankPIDs(3)
			if c.kill {
				syscall.Kill(pids[c.victim], syscall.SIGKILL)
			}
			for range 2 {
				who, words := s.nextLine("error")
				if who == c.victim || !strings.HasPrefix(words, c.say) || !strings.Contains(words, fmt.Sprintf("pid %d) died", pids[c.victim])) {
					t.Errorf("rank %s: %s", who, words)
				}
			}
			failed := s.waitForError()
			c.want.PID = pids[c.victim]
			if len(failed.Failures) != 3 || failed.Failures[0] != c.want {
				t.Errorf("%v, want %v first", failed, c.want)
			}
			for _, f := range failed.Failures[1:] {
				if f.Exit != 1 || f.Told {
					t.Errorf("%v: the others end by themselves", f)
				}
			}
		})
	}
}

// If a rank exits with status 0 without closing its rendezvous store, the other rank fails, and Run reports the early
// exit as the first failure.
func TestExitWithoutCloseFailsRun(t *testing.T) {
	s := runInBackground(t, helperConfig("forget", 2))
	pids := s.readRankPIDs(2)
	if who, words := s.nextLine("error"); who != "0" || !strings.Contains(words, fmt.Sprintf("pid %d) died or exited without calling Close", pids["1"])) {
		t.Errorf("rank %s: %s", who, words)
	}
	failed := s.waitForError()
	if len(failed.Failures) != 2 || failed.Failures[0] != (Failure{Rank: 1, PID: pids["1"]}) || failed.Failures[1] != (Failure{Rank: 0, PID: pids["0"], Exit: 1}) {
		t.Errorf("Run returned %v, want rank 1 with status 0, then rank 0 with status 1", failed)
	}
}

// If a rank exits before joining the rendezvous, even with status 0, Run fails promptly and reports that rank first.
func TestExitBeforeJoinFailsRun(t *testing.T) {
	for _, absent := range []string{"0", "1"} {
		for _, status := range []int{0, 3} {
			began := time.Now()
			var failed *Error
			if err := Run(t.Context(), helperConfig("absent", 3, absent, strconv.Itoa(status))); !errors.As(err, &failed) {
				t.Fatalf("rank %s with status %d: %v", absent, status, err)
			}
			first := failed.Failures[0]
			if strconv.Itoa(first.Rank) != absent || first.Exit != status || first.Told || len(failed.Failures) != 3 {
				t.Errorf("rank %s with status %d: %v", absent, status, failed)
			}
			if took := time.Since(began); took > 45*time.Second { // the other ranks' join timeout is 60 s
				t.Errorf("rank %s with status %d: it took %v", absent, status, took)
			}
		}
	}
}

// If a rank exits before joining the rendezvous, Run fails even though every rank exits with status 0.
func TestExitBeforeJoinFailsRunDespiteZeroStatuses(t *testing.T) {
	err := Run(t.Context(), helperConfig("absent politely", 2))
	if want := "launch: rank 1 (pid N): exit status 0 (exited before the other ranks had finished)"; withoutPIDs(err) != want {
		t.Errorf("\n got %v\nwant %s", err, want)
	}
}

// Run succeeds even if the ranks write a large amount of garbage to the status pipe, SHARDFEED_REPORT_FD.
func TestGarbageOnReportFDIsIgnored(t *testing.T) {
	s := runInBackground(t, helperConfig("babble", 2))
	s.checkAllExited()
	if err := <-s.result; err != nil {
		t.Error(err)
	}
}

// A rank that calls Store.Fail is listed first in Error.Failures, even if the other ranks exit before it does.
func TestRankThatCallsFailIsReportedFirst(t *testing.T) {
	t.Parallel()
	s := runInBackground(t, helperConfig("fail", 3))
	for range 2 {
		if who, words := s.nextLine("error"); who == "1" || !strings.HasPrefix(words, "rank 1 (") || !strings.HasSuffix(words, "failed: disk full") {
			t.Errorf("rank %s: %s", who, words)
		}
	}
	failed := s.waitForError()
	if f := failed.Failures[0]; len(failed.Failures) != 3 || f.Rank != 1 || f.Exit != 3 || !f.Told {
		t.Errorf("Run returned %v, want 3 failures, starting with rank 1, which exits with status 3 when signaled", failed)
	}
}

func TestAttemptErrorMessage(t *testing.T) {
	ends := []Failure{{Rank: 2}, {Rank: 0, PID: 10, Exit: 1}, {Rank: 1, PID: 11, Exit: -1, Signal: "killed"}, {Rank: 3, PID: 13, Exit: 143, Told: true}}
	const others = "rank 3 (pid 13): exit status 143 (after it was asked to terminate)"
	for _, c := range []struct {
		ends     []Failure
		reported int
		cause    error
		want     string
	}{
		{ends[:1], -1, nil, "<nil>"},
		{ends[:1], 2, nil, "<nil>"},
		{ends[:2], -1, nil, "launch: rank 0 (pid 10): exit status 1"},
		{ends, -1, nil, "launch: the first to fail was rank 0 (pid 10): exit status 1; then rank 1 (pid 11): signal: killed; then " + others},
		{ends, 1, nil, "launch: the first to fail was rank 1 (pid 11): signal: killed; then rank 0 (pid 10): exit status 1; then " + others},
		{ends, 7, nil, "launch: the first to fail was rank 0 (pid 10): exit status 1; then rank 1 (pid 11): signal: killed; then " + others},
		{ends[:2], 2, nil, "launch: the first to fail was rank 2 (pid 0): exit status 0 (exited before the other ranks had finished); then rank 0 (pid 10): exit status 1"},
		{ends[:1], -1, context.Canceled, "launch: the ranks were terminated: context canceled"},
		{ends[:2], 2, context.Canceled, "launch: the ranks were terminated: context canceled; rank 0 (pid 10): exit status 1"},
		{ends[3:], -1, context.Canceled, "launch: the ranks were terminated: context canceled"},
	} {
		if got := fmt.Sprint(attemptError(c.ends, c.reported, c.cause)); got != c.want {
			t.Errorf("reported %d:\n got %s\nwant %s", c.reported, got, c.want)
		}
	}
}

// After one rank fails, Run sends SIGTERM to the ranks that do not exit by themselves.
func TestSurvivingRanksAreTerminatedAfterFailure(t *testing.T) {
	t.Parallel()
	s := runInBackground(t, helperConfig("hold", 2))
	pids := s.readRankPIDs(2)
	syscall.Kill(pids["1"], syscall.SIGKILL)
	failed := s.waitForError()
	if len(failed.Failures) != 2 || failed.Failures[0].Rank != 1 || failed.Failures[0].Told ||
		failed.Failures[1] != (Failure{Rank: 0, PID: pids["0"], Exit: -1, Signal: "terminated", Told: true}) {
		t.Errorf("Run returned %v, want rank 1 to fail first and rank 0 to be terminated", failed)
	}
	if text := failed.Error(); !strings.HasPrefix(text, "launch: the first to fail was rank 1 (pid ") || !strings.Contains(text, "; then rank 0 (pid ") {
		t.Errorf("error = %q, want it to list rank 1 and then rank 0", text)
	}
}

func TestRankIgnoringSIGTERMIsKilledAfterGracePeriod(t *testing.T) {
	t.Parallel()
	cfg := helperConfig("stubborn", 2)
	cfg.Grace = 50 * time.Millisecond
	s := runInBackground(t, cfg)
	pids := s.readRankPIDs(2)
	syscall.Kill(pids["0"], syscall.SIGKILL)
	failed := s.waitForError()
	if len(failed.Failures) != 2 || failed.Failures[1] != (Failure{Rank: 1, PID: pids["1"], Exit: -1, Signal: "killed", Told: true}) {
		t.Errorf("Run returned %v, want 2 failures, with rank 1 killed by Run", failed)
	}
}

func TestContextCancellationTerminatesRanks(t *testing.T) {
	cause := errors.New("enough")
	for _, c := range []struct {
		role string
		want string
	}{{"polite", ""}, {"hold", "terminated"}, {"stubborn", "killed"}} {
		t.Run(c.role, func(t *testing.T) {
			cfg := helperConfig(c.role, 2)
			if c.want == "killed" {
				cfg.Grace = -1
			}
			s := runInBackground(t, cfg)
			s.readRankPIDs(2)
			s.cancel(cause)
			failed := s.waitForError()
			if !errors.Is(failed, cause) || !strings.HasPrefix(failed.Error(), "launch: the ranks were terminated: enough") {
				t.Errorf("Run returned %v, want the cancellation cause", failed)
			}
			if c.want == "" {
				if len(failed.Failures) != 0 {
					t.Errorf("Run returned %v, want no failed ranks", failed)
				}
				return
			}
			for _, f := range failed.Failures {
				if f.Signal != c.want || !f.Told {
					t.Errorf("%v, want the signal %s", f, c.want)
				}
			}
			if len(failed.Failures) != 2 {
				t.Errorf("Run returned %v, want 2 failed ranks", failed)
			}
		})
	}
}

// Run returns the cancellation cause if its context is already canceled. Canceling the context later terminates all
// ranks, including one that is suspended by SIGSTOP.
func TestCancelBeforeStartOrWithSuspendedRank(t *testing.T) {
	t.Parallel()
	cause := errors.New("too late")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	if err := Run(ctx, helperConfig("hold", 1)); !errors.Is(err, cause) {
		t.Error(err)
	}
	s := runInBackground(t, helperConfig("hold", 2))
	syscall.Kill(s.readRankPIDs(2)["1"], syscall.SIGSTOP)
	s.cancel(cause)
	if failed := s.waitForError(); len(failed.Failures) != 2 || failed.Failures[0].Signal != "terminated" || failed.Failures[1].Signal != "terminated" {
		t.Errorf("Run returned %v, want both ranks to be terminated by SIGTERM", failed)
	}
}

// When a rank exits, Run kills the rank's child processes.
func TestRunKillsChildProcessesOfRanks(t *testing.T) {
	s := runInBackground(t, helperConfig("parent", 2))
	s.nextPID("child")
	s.nextPID("child")
	s.checkAllExited()
	if err := <-s.result; err != nil {
		t.Error(err)
	}
	s = runInBackground(t, helperConfig("parent that holds", 2))
	s.nextPID("child")
	s.nextPID("child")
	s.cancel(errors.New("enough"))
	s.waitForError()
}

// startLauncher starts a subprocess that calls Run with two ranks, each of which runs the function roles[role].
func startLauncher(t testing.TB, role string, args ...string) (*outputReader, *exec.Cmd) {
	t.Helper()
	out, write := newOutputPipe(t)
	cmd := exec.Command(testBinary, append([]string{role}, args...)...)
	cmd.Env = append(os.Environ(), "ROLE=launcher")
	cmd.Stdout = write
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	write.Close()
	return out, cmd
}

// If the launcher is killed, the ranks, their child processes and the watchdog process all exit.
func TestKilledLauncherLeavesNoProcesses(t *testing.T) {
	for _, role := range []string{"trainer", "stubborn", "parent that holds"} {
		t.Run(role, func(t *testing.T) {
			out, cmd := startLauncher(t, role)
			out.readRankPIDs(2)
			keepers := findChildren(t, cmd.Process.Pid, "shardfeed-keeper")
			if len(keepers) != 1 {
				t.Errorf("keepers: %v", keepers)
			}
			out.pids = append(out.pids, keepers...)
			syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the launcher's whole process group
			out.checkAllExited()
		})
	}
}

func killWatchdog(t *testing.T, launcherPID int) {
	t.Helper()
	for _, keeper := range findChildren(t, launcherPID, "shardfeed-keeper") {
		syscall.Kill(keeper, syscall.SIGKILL)
		if !waitForExit(keeper) {
			t.Errorf("the keeper %d is left", keeper)
		}
	}
}

// Even if the watchdog process has been killed, the kernel kills the ranks when the launcher dies.
func TestRanksDieWithLauncherEvenWithoutWatchdog(t *testing.T) {
	needs.LinuxCalls(t, "a signal on the parent's death")
	out, cmd := startLauncher(t, "stubborn")
	out.readRankPIDs(2)
	killWatchdog(t, cmd.Process.Pid)
	cmd.Process.Kill()
	out.checkAllExited()
}

// If only the watchdog process is killed, the launcher keeps running and still shuts down normally on an interrupt.
func TestRunSurvivesKilledWatchdog(t *testing.T) {
	out, cmd := startLauncher(t, "polite")
	out.readRankPIDs(2)
	killWatchdog(t, cmd.Process.Pid)
	cmd.Process.Signal(os.Interrupt)
	if _, words := out.nextLine("returned"); words != "launch: the ranks were terminated: interrupt signal received" {
		t.Errorf("Run returned %q, want termination by an interrupt", words)
	}
	out.checkAllExited()
}

// When one process calls Run twice concurrently, a failure in one run does not affect the other.
func TestConcurrentRunsAreIndependent(t *testing.T) {
	a, b := runInBackground(t, helperConfig("trainer", 2)), runInBackground(t, helperConfig("trainer", 2))
	pids, others := a.readRankPIDs(2), b.readRankPIDs(2)
	syscall.Kill(pids["1"], syscall.SIGKILL)
	if failed := a.waitForError(); failed.Failures[0].PID != pids["1"] {
		t.Errorf("the first Run returned %v, want its rank 1 to fail first", failed)
	}
	select {
	case <-b.result:
		t.Error("the other run has ended, too")
	default:
	}
	syscall.Kill(others["0"], syscall.SIGKILL)
	if failed := b.waitForError(); failed.Failures[0].PID != others["0"] {
		t.Errorf("the second Run returned %v, want its rank 0 to fail first", failed)
	}
}

func TestRunSetsRankEnvironmentVariables(t *testing.T) {
	cfg := helperConfig("environment", 2)
	cfg.Env = append(cfg.Env, "RANK=7", "WORLD_SIZE=8", "SHARDFEED_TOKEN=outer", "SHARDFEED_LISTEN_FD=9", "MASTER_PORT=1",
		"TORCHELASTIC_USE_AGENT_STORE=True", "TORCHELASTIC_RUN_ID=outer", "GROUP_RANK=3", "OMP_NUM_THREADS=", "KEPT=yes", "PWD=/", "SHARDFEED_RDZV_SECRET=secret")
	s := runInBackground(t, cfg)
	env := map[string]map[string]string{"0": {}, "1": {}}
	for s.lines.Scan() {
		fields := strings.SplitN(s.lines.Text(), " ", 3)
		if fields[0] != "env" {
			t.Errorf("unexpected output line %q", s.lines.Text())
			continue
		}
		name, value, _ := strings.Cut(fields[2], "=")
		if _, ok := env[fields[1]][name]; ok && name != "OMP_NUM_THREADS" {
			t.Errorf("%s twice", name)
		}
		env[fields[1]][name] = value
	}
	if err := <-s.result; err != nil {
		t.Fatal(err)
	}
	for rank, vars := range env {
		for name, want := range map[string]string{
			"RANK": rank, "LOCAL_RANK": rank, "WORLD_SIZE": "2", "LOCAL_WORLD_SIZE": "2", "MASTER_ADDR": "127.0.0.1",
			"OMP_NUM_THREADS": "1", "KEPT": "yes", "TORCHELASTIC_USE_AGENT_STORE": "", secretVariable: "",
			"GROUP_RANK": "0", "GROUP_WORLD_SIZE": "1", "ROLE_NAME": "default", "ROLE_RANK": rank, "ROLE_WORLD_SIZE": "2",
			"TORCHELASTIC_RESTART_COUNT": "0", "TORCHELASTIC_MAX_RESTARTS": "0", "TORCHELASTIC_RUN_ID": env["0"]["TORCHELASTIC_RUN_ID"],
			"SHARDFEED_LISTEN_FD": map[string]string{"0": "3"}[rank], "SHARDFEED_REPORT_FD": map[string]string{"0": "4", "1": "3"}[rank],
			"SHARDFEED_TOKEN": env["0"]["SHARDFEED_TOKEN"], "SHARDFEED_ADDR": env["0"]["SHARDFEED_ADDR"], "MASTER_PORT": env["0"]["MASTER_PORT"],
		} {
			if vars[name] != want {
				t.Errorf("rank %s: %s=%s, want %s", rank, name, vars[name], want)
			}
		}
	}
	for _, name := range []string{"SHARDFEED_TOKEN", "TORCHELASTIC_RUN_ID"} {
		if value := env["0"][name]; len(value) < 26 {
			t.Errorf("%s is %q", name, value)
		}
	}
	_, port, err := net.SplitHostPort(env["0"]["SHARDFEED_ADDR"])
	if err != nil || port == env["0"]["MASTER_PORT"] || env["0"]["MASTER_PORT"] == "1" {
		t.Errorf("ports %s and %s", port, env["0"]["MASTER_PORT"])
	}
}

func TestRunRejectsInvalidRankCountOrProgram(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	for _, c := range []struct {
		cfg  Config
		want string
	}{
		{Config{Args: []string{"true"}}, "launch: invalid number of ranks 0: must be at least 1"},
		{Config{Nproc: -1, Args: []string{"true"}}, "launch: invalid number of ranks -1"},
		{Config{Nproc: 2}, "launch: no program specified"},
		{Config{Nproc: 2, Args: []string{"no-such-program"}}, `launch: exec: "no-such-program": executable file not found`},
		{Config{Nproc: 2, Args: []string{missing}}, missing},
		{Config{Nproc: 2, Args: []string{"/"}}, "/"},
	} {
		if err := Run(t.Context(), c.cfg); err == nil || !strings.HasPrefix(err.Error(), "launch: ") || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: %v, want %q", c.cfg.Args, err, c.want)
		}
	}
	// The file exists but is not a valid executable.
	if err := os.WriteFile(missing, []byte("\x7fELF is not enough"), 0o777); err != nil {
		t.Fatal(err)
	}
	if err := Run(t.Context(), Config{Nproc: 2, Args: []string{missing}}); err == nil || !strings.Contains(err.Error(), "rank 0") || !strings.Contains(err.Error(), missing) {
		t.Error(err)
	}
}

func TestPortableMode(t *testing.T) {
	t.Parallel()
	needs.PassInPortableMode(t, "TestSuccessfulRunLeaksNoResources", "TestDeadRankIsReportedFirst", "TestRunKillsChildProcessesOfRanks",
		"TestKilledLauncherLeavesNoProcesses", "TestRunKillsDaemonsStartedByRanks", "TestWatchdogKillsDaemonsWhenLauncherDies",
		"TestKillMarkedRequiresExactMatch")
}

func TestReadGroups(t *testing.T) {
	const a, b = launchVariable + "=A", launchVariable + "=B"
	for _, c := range []struct {
		text, mark string
		groups     []int
	}{
		{"", "", nil},
		{a + "\n12\n13\n-12\n", a, []int{13}},
		{"12\n13", "", []int{12, 13}},
		{"0\n1\n-1\nx\n\n99999999999999999999\nPATH=/bin\n", "", nil},
		{a + "\n12\n-12\n" + b + "\n12\n", b, []int{12}},
	} {
		mark, groups := readGroups(strings.NewReader(c.text))
		if got := slices.Sorted(maps.Keys(groups)); mark != c.mark || !slices.Equal(got, c.groups) {
			t.Errorf("%q: %q, %v, want %q, %v", c.text, mark, got, c.mark, c.groups)
		}
	}
}

// BenchmarkRun measures the time to launch two ranks that join the rendezvous and exit.
func BenchmarkRun(b *testing.B) {
	for b.Loop() {
		s := runInBackground(b, helperConfig("well", 2))
		s.checkAllExited()
		if err := <-s.result; err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkDeath measures how long Run takes to return after a rank is killed.
func BenchmarkDeath(b *testing.B) {
	var lasted time.Duration
	for b.Loop() {
		s := runInBackground(b, helperConfig("trainer", 2))
		pids := s.readRankPIDs(2)
		began := time.Now()
		syscall.Kill(pids["1"], syscall.SIGKILL)
		if err := <-s.result; err == nil {
			b.Fatal("no error")
		}
		lasted += time.Since(began)
	}
	b.ReportMetric(float64(lasted.Microseconds())/1000/float64(b.N), "ms/death")
}

// BenchmarkLauncherKilled measures how long it takes for all subprocesses to exit after the launcher is killed.
func BenchmarkLauncherKilled(b *testing.B) {
	var lasted time.Duration
	for b.Loop() {
		out, cmd := startLauncher(b, "parent that holds")
		out.readRankPIDs(2)
		began := time.Now()
		cmd.Process.Kill()
		out.checkAllExited()
		lasted += time.Since(began)
	}
	b.ReportMetric(float64(lasted.Microseconds())/1000/float64(b.N), "ms/death")
}
