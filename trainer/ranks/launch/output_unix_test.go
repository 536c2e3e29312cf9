//go:build unix

package launch

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// printSampleOutput prints the sample text named by os.Args[1] to stdout, and a short message to stderr. Rank 1 then
// kills itself to simulate a crash.
func printSampleOutput() {
	os.Stdout.WriteString(strings.ReplaceAll(sampleOutputs()[os.Args[1]], "RANK", rank))
	os.Stderr.WriteString("error " + rank)
	if rank == "1" {
		syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
}

// sampleOutputs returns the texts that the ranks print, keyed by test case name. It is a function rather than a
// variable so that subprocesses do not all build these large strings at startup.
func sampleOutputs() map[string]string {
	return map[string]string{
		"nothing":  "",
		"a line":   "rank RANK\n",
		"no end":   "one\ntwo",
		"empty":    "\n\n",
		"binary":   "\x00\xff\xfe\r\x1b[0m\n\x80",
		"long":     strings.Repeat("x", 300_000) + "\ny\n", // several times the size of a pipe buffer
		"no line":  strings.Repeat("z", 100_000),
		"too long": strings.Repeat("w", 3<<20),
	}
}

// Run forwards all of a rank's output, even if the rank then crashes. Each line ends with a newline, and starts with
// the rank if Config.Prefix is set. The log files contain the unmodified output.
func TestRankOutputIsForwardedAndLogged(t *testing.T) {
	t.Parallel()
	for name, text := range sampleOutputs() {
		for _, prefix := range []bool{true, false} {
			cfg := helperConfig("write", 2, name)
			cfg.Prefix, cfg.LogDir = prefix, t.TempDir()
			cfg.Stdout, cfg.Stderr = createTempFile(t), createTempFile(t)
			failed, ok := errors.AsType[*Error](Run(t.Context(), cfg))
			if !ok || len(failed.Failures) != 1 || failed.Failures[0].Signal != "killed" {
				t.Errorf("%s: Run returned %v, want exactly one killed rank", name, failed)
			}
			wantOut, wantErr := "", ""
			for rank := range 2 {
				text := strings.ReplaceAll(text, "RANK", fmt.Sprint(rank))
				begin := ""
				if prefix {
					begin = fmt.Sprintf("[%d] ", rank)
				}
				for line := range strings.Lines(text) {
					wantOut += begin + strings.TrimSuffix(line, "\n") + "\n"
				}
				wantErr += begin + fmt.Sprintf("error %d\n", rank)
				for stream, want := range map[string]string{"stdout": text, "stderr": fmt.Sprintf("error %d", rank)} {
					log, err := os.ReadFile(filepath.Join(cfg.LogDir, "attempt-0", fmt.Sprintf("rank-%d", rank), stream+".log"))
					if err != nil || string(log) != want {
						t.Errorf("%s: %s.log of rank %d has %d bytes, want %d: %v", name, stream, rank, len(log), len(want), err)
					}
				}
			}
			for stream, c := range map[string][2]string{"stdout": {readFileContents(t, cfg.Stdout), wantOut}, "stderr": {readFileContents(t, cfg.Stderr), wantErr}} {
				got, want := sortedLines(c[0]), sortedLines(c[1])
				if name == "too long" && stream == "stdout" { // Run splits overlong lines
					for rank := range 2 {
						got = strings.ReplaceAll(got, fmt.Sprintf("[%d] ", rank), "")
						want = strings.ReplaceAll(want, fmt.Sprintf("[%d] ", rank), "")
					}
					if n := strings.Count(got, "\n"); n < 4 || n > 12 {
						t.Errorf("%d lines", n)
					}
					got, want = strings.ReplaceAll(got, "\n", ""), strings.ReplaceAll(want, "\n", "")
				}
				if got != want {
					t.Errorf("%s, prefix %v: %s has %d bytes, want %d: %.200q", name, prefix, stream, len(got), len(want), got)
				}
			}
		}
	}
}

func createTempFile(t *testing.T) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

func readFileContents(t *testing.T, f *os.File) string {
	t.Helper()
	text, err := os.ReadFile(f.Name())
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func sortedLines(text string) string {
	lines := strings.SplitAfter(text, "\n")
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// printManyLines prints numbered lines of varying length, alternating between stdout and stderr. It stops on SIGTERM
// or after os.Args[1] lines, where 0 means no limit.
func printManyLines() {
	told := make(chan os.Signal, 1)
	signal.Notify(told, syscall.SIGTERM)
	out := []*bufio.Writer{bufio.NewWriterSize(os.Stdout, 1000), bufio.NewWriterSize(os.Stderr, 3000)}
	var n int
	fmt.Sscan(os.Args[1], &n)
	for k := 0; n == 0 || k < n; k++ {
		fmt.Fprintf(out[k%2], "%d:%d:%s\n", k, k%2, strings.Repeat("#", k%300))
		select {
		case <-told:
			os.Exit(0)
		default:
		}
	}
	out[0].Flush()
	out[1].Flush()
}

// When several ranks print concurrently, each line stays intact and each stream's lines stay in order, even if stdout
// and stderr are the same file.
func TestConcurrentOutputLinesStayIntact(t *testing.T) {
	t.Parallel()
	const ranks, lines = 3, 5000
	cfg := helperConfig("flood", ranks, fmt.Sprint(lines))
	cfg.Prefix = true
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	cfg.Stdout, cfg.Stderr = write, write
	result := make(chan error, 1)
	go func() {
		result <- Run(t.Context(), cfg)
		write.Close()
	}()
	next := [ranks][2]int{}
	for rank := range next {
		next[rank][1] = 1
	}
	for said := bufio.NewScanner(read); said.Scan(); {
		line := said.Text() + "\n"
		var rank, k, stream int
		var text string
		fmt.Sscanf(strings.Replace(line, "#\n", "#", 1), "[%d] %d:%d:%s", &rank, &k, &stream, &text)
		if line != fmt.Sprintf("[%d] %d:%d:%s\n", rank, k, stream, strings.Repeat("#", k%300)) || next[rank][stream] != k {
			t.Fatalf("%.400q, expected line %d", line, next[rank][stream])
		}
		next[rank][stream] += 2
	}
	if err := <-result; err != nil {
		t.Error(err)
	}
	for rank, n := range next {
		if n != [2]int{lines, lines + 1} {
			t.Errorf("rank %d: the next lines would be %v", rank, n)
		}
	}
}

// Each restart attempt writes separate log files under LogDir. A second call to Run appends to those files.
func TestEachAttemptHasSeparateLogFiles(t *testing.T) {
	cfg := helperConfig("count", 2, "1")
	cfg.LogDir = filepath.Join(t.TempDir(), "new", "logs")
	cfg.MaxRestarts = 1
	cfg.Stdout = cfg.Stderr
	for run := 1; run <= 2; run++ {
		if err := Run(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		for attempt := range 2 {
			for rank := range 2 {
				name := filepath.Join(cfg.LogDir, fmt.Sprintf("attempt-%d", attempt), fmt.Sprintf("rank-%d", rank), "stdout.log")
				log, err := os.ReadFile(name)
				if begin := fmt.Sprintf("count %d %d 1 ", rank, attempt); err != nil || bytes.Count(log, []byte(begin)) != run || bytes.Count(log, []byte("\n")) != run {
					t.Errorf("ReadFile(%s) = %q, %v, want one line per run from this rank and attempt", name, log, err)
				}
			}
		}
	}
}

// startUntrackedDaemon starts a process that keeps the rank's stdout and stderr open. It has a new session and an
// empty environment, so Run cannot find and kill it.
func startUntrackedDaemon() {
	child := exec.Command("sleep", "1000")
	child.Env = []string{}
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	if err := child.Start(); err != nil {
		panic(err)
	}
	printLine("deaf", rank, child.Process.Pid)
	os.Stdout.WriteString("last words")
}

// If a leftover process keeps a rank's output pipe open, Run forwards the buffered output and returns without waiting
// for that process.
func TestRunDoesNotWaitForLeakedOutputPipe(t *testing.T) {
	t.Parallel()
	cfg := helperConfig("deaf", 1)
	cfg.Prefix, cfg.Stdout = true, createTempFile(t)
	began := time.Now()
	if err := Run(t.Context(), cfg); err != nil {
		t.Error(err)
	}
	if took := time.Since(began); took > timeouts.Hang {
		t.Errorf("it took %v", took)
	}
	var pid int
	text := readFileContents(t, cfg.Stdout)
	if _, err := fmt.Sscanf(text, "[0] deaf 0 %d\n[0] last words\n", &pid); err != nil {
		t.Fatalf("unexpected output %q: %v", text, err)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil { // Run cannot kill it; see the package comment
		t.Errorf("the process was found: %v", err)
	}
}

// launchUntilStdoutCloses launches two ranks that print endlessly. It exits with status 42 if Run fails with EPIPE,
// and panics otherwise.
func launchUntilStdoutCloses() {
	cfg := helperConfig("flood", 2, "0")
	cfg.Prefix = true
	err := Run(context.Background(), cfg)
	if failed, ok := errors.AsType[*Error](err); ok && errors.Is(err, syscall.EPIPE) && len(failed.Failures) == 0 {
		os.Exit(42)
	}
	panic(err)
}

// printUnterminatedLine starts a daemon that inherits stdout, and prints text without a trailing newline. Run
// therefore forwards the text only after both the rank and the daemon have exited.
func printUnterminatedLine() {
	mustStartDaemon("")
	os.Stdout.WriteString("last words")
}

// If the read end of the launcher's stdout is closed, Run terminates the ranks and returns EPIPE.
func TestClosedStdoutTerminatesRanks(t *testing.T) {
	cmd := exec.Command(testBinary)
	cmd.Env = append(os.Environ(), "ROLE=piped launcher")
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for seen := map[string]bool{}; len(seen) < 2 && lines.Scan(); { // until both ranks have printed something
		seen[lines.Text()[:3]] = true
	}
	out.Close()
	if err := cmd.Wait(); err == nil || err.Error() != "exit status 42" {
		t.Errorf("the launcher ended with %v, want exit status 42; stderr: %s", err, errs.String())
	}
	// Run also returns EPIPE if the ranks have already exited.
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	read.Close()
	defer write.Close()
	cfg := helperConfig("linger", 1)
	cfg.Prefix, cfg.Stdout = true, write
	if err := Run(t.Context(), cfg); !errors.Is(err, syscall.EPIPE) {
		t.Error(err)
	}
}

// Canceling the context makes Run return even if it is blocked writing to a full stdout pipe.
func TestCancelWhileStdoutIsBlocked(t *testing.T) {
	t.Parallel()
	cause := errors.New("enough")
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	defer write.Close()
	cfg := helperConfig("flood", 2, "0")
	cfg.Prefix, cfg.Stdout = true, write
	ctx, cancel := context.WithCancelCause(t.Context())
	result := make(chan error, 1)
	go func() { result <- Run(ctx, cfg) }()
	for full := false; !full; {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(write.Fd()), Events: unix.POLLOUT}}, 0)
		full = n == 0 && err == nil
	}
	cancel(cause)
	select {
	case err := <-result:
		if !errors.Is(err, cause) {
			t.Error(err)
		}
	case <-time.After(timeouts.Hang):
		t.Error("Run waits for its reader")
	}
}

// printLongLine prints the process ID to stderr, and then a line that exceeds the pipe buffer to stdout.
func printLongLine() {
	fmt.Fprintln(os.Stderr, os.Getpid())
	os.Stdout.WriteString(strings.Repeat("z", 100_000) + "\n")
}

// All ranks have succeeded, but Run is blocked writing their output to a pipe that is never read. Canceling the
// context must make Run return an error, because output was lost.
func TestCancelWhileFlushingOutputReturnsError(t *testing.T) {
	t.Parallel()
	cause := errors.New("enough")
	asleep, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer asleep.Close()
	defer out.Close()
	read, errs, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	defer errs.Close()
	cfg := helperConfig("long", 1)
	cfg.LogDir, cfg.Stdout, cfg.Stderr = t.TempDir(), out, errs
	ctx, cancel := context.WithCancelCause(t.Context())
	result := make(chan error, 1)
	go func() { result <- Run(ctx, cfg) }()
	var pid int
	if _, err := fmt.Fscan(read, &pid); err != nil || !waitForExit(pid) {
		t.Fatalf("rank 0, pid %d, is left: %v", pid, err)
	}
	<-time.After(100 * time.Millisecond) // Run usually notices the exit by then; if not, it must return the same error
	cancel(cause)
	select {
	case err := <-result:
		if !errors.Is(err, cause) {
			t.Error(err)
		}
	case <-time.After(timeouts.Hang):
		t.Error("Run waits for its reader")
	}
}

// When Run pipes the ranks' output to add prefixes, it sets PYTHONUNBUFFERED=1 so that Python's output is not
// delayed. An existing value is preserved.
func TestPrefixDisablesPythonOutputBuffering(t *testing.T) {
	for _, c := range []struct {
		prefix    bool
		set, want string
	}{{false, "", ""}, {true, "", "1"}, {true, "x", "x"}} {
		cfg := helperConfig("environment", 1)
		cfg.Env = append(slices.DeleteFunc(cfg.Env, func(v string) bool { return strings.HasPrefix(v, "PYTHONUNBUFFERED=") }), "PYTHONUNBUFFERED="+c.set)
		cfg.Prefix, cfg.Stdout = c.prefix, createTempFile(t)
		if err := Run(t.Context(), cfg); err != nil {
			t.Error(err)
		}
		all := strings.Split(readFileContents(t, cfg.Stdout), "PYTHONUNBUFFERED=") // the last value is used
		if got, _, _ := strings.Cut(all[len(all)-1], "\n"); got != c.want {
			t.Errorf("case %+v: got PYTHONUNBUFFERED=%q", c, got)
		}
	}
}
