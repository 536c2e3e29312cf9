//go:build unix

package local_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/internal/testsupport/freeport"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/internal/grouptest"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// The tests re-execute the test binary to start ranks. These environment variables select the function that a rank
// runs, and its argument.
const (
	roleVar = "LOCAL_TEST_ROLE"
	nameVar = "LOCAL_TEST_NAME"
)

func TestMain(m *testing.M) {
	if role := os.Getenv(roleVar); role == "fault" {
		faultMain(os.Getenv(nameVar))
		return
	} else if role != "" {
		rankMain(roles[role], os.Getenv(nameVar))
		return
	}
	flag.Parse()
	flag.Set("test.parallel", "8") // most tests spend their time waiting for subprocesses
	os.Exit(m.Run())
}

var roles = map[string]func(ctx context.Context, g *local.Group, name string) error{
	"case":    runConformanceCase,
	"limited": runConformanceCase,
	"bench":   runNamedWorkload,
	"busy":    allReduceUntilError,
	"waiting": blockInAllReduce,
}

// rankMain is the main function of a rank's process. It calls role, and then prints the error text as a JSON string,
// which is empty on success.
func rankMain(role func(context.Context, *local.Group, string) error, name string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	words, err := "", joinAndRunRank(ctx, role, name)
	if err != nil {
		words = err.Error()
	}
	json.NewEncoder(os.Stdout).Encode(words)
}

// joinAndRunRank joins the process group and calls role with the group and name. It then closes
// the group and checks for leaks.
func joinAndRunRank(ctx context.Context, role func(context.Context, *local.Group, string) error, name string) error {
	if os.Getenv(roleVar) == "limited" {
		if err := limitAddressSpace(); err != nil {
			return err
		}
	}
	w, err := rendezvous.FromEnv()
	if err != nil {
		return err
	}
	g, err := local.Join(ctx, w)
	if err != nil {
		return err
	}
	if f := findOpenFile(memfdName); f != "" {
		err = fmt.Errorf("open after Join: %s", f)
	} else {
		err = role(ctx, g, name)
	}
	if err != nil {
		g.Fail(err)
	}
	if closing := g.Close(); err == nil {
		err = closing
	}
	if left := findLeak(); left != "" {
		return errors.Join(err, fmt.Errorf("left behind after Close: %s", left))
	}
	return err
}

// limitAddressSpace lowers RLIMIT_AS so that shared memory arenas of the default size cannot be mapped.
func limitAddressSpace() error {
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return err
	}
	pages, err := strconv.Atoi(strings.Fields(string(text))[0])
	if err != nil {
		return err
	}
	limit := uint64(pages*os.Getpagesize()) + 8<<30
	return unix.Setrlimit(unix.RLIMIT_AS, &unix.Rlimit{Cur: limit, Max: limit})
}

// findLeak describes a memory mapping, file descriptor or goroutine that a closed Group has leaked. It returns "" if
// there is no leak. It finds mappings and descriptors only on systems that have /proc.
func findLeak() string {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil && runtime.GOOS == "linux" {
		return fmt.Sprintf("unknown: %v", err)
	}
	for _, name := range []string{memfdName, tempFilePrefix} {
		if strings.Contains(string(maps), name) {
			return "a mapping"
		}
		if f := findOpenFile(name); f != "" {
			return f
		}
	}
	for began := time.Now(); ; runtime.Gosched() { // a goroutine may be about to return
		stacks := make([]byte, 1<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		if !strings.Contains(string(stacks), "local.(*") {
			return ""
		}
		if time.Since(began) > timeouts.Hang/2 {
			return fmt.Sprintf("a goroutine:\n%s", stacks)
		}
	}
}

// Parts of the names of shared memory files, on Linux and in portable mode.
const (
	memfdName      = "memfd:shardfeed"
	tempFilePrefix = "shardfeed-shm-"
)

// findOpenFile returns a description of an open file descriptor whose path contains name, or "" if there is none.
func findOpenFile(name string) string {
	files, _ := filepath.Glob("/proc/self/fd/*")
	for _, f := range files {
		if to, _ := os.Readlink(f); strings.Contains(to, name) {
			return "the file " + f
		}
	}
	return ""
}

func runConformanceCase(ctx context.Context, g *local.Group, name string) error {
	for _, c := range grouptest.Cases() {
		if c.Name == name {
			return c.Rank(ctx, g)
		}
	}
	return fmt.Errorf("there is no case %q", name)
}

func runNamedWorkload(ctx context.Context, g *local.Group, name string) error {
	for _, w := range workloads {
		if w.name == name {
			return runBenchmarkFollower(ctx, g, w)
		}
	}
	return fmt.Errorf("there is no benchmark %q", name)
}

// rankProcess is a subprocess that runs one rank of a test.
type rankProcess struct {
	*exec.Cmd
	out     *bufio.Reader
	reports *bufio.Reader // reads the ReportFD pipe, which all ranks share
}

// startRanks starts a subprocess for each rank in [firstRank, size). If firstRank is 1, the test process acts as rank
// 0, and the returned World contains its listening socket.
func startRanks(t testing.TB, firstRank, size int, role, name string) ([]rankProcess, rendezvous.World) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	file, err := l.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	w := rendezvous.World{Size: size, LocalSize: size, Addr: l.Addr().String(), Token: "only for this test"}
	defer file.Close()
	if firstRank > 0 {
		if w.ListenFD, err = unix.FcntlInt(file.Fd(), unix.F_DUPFD_CLOEXEC, 0); err != nil {
			t.Fatal(err)
		}
	}
	reports, report, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer report.Close()
	t.Cleanup(func() { reports.Close() })
	reports.SetReadDeadline(time.Now().Add(time.Minute)) // a stopped rank keeps the pipe open
	var ranks []rankProcess
	for rank := firstRank; rank < size; rank++ {
		cmd := exec.CommandContext(t.Context(), os.Args[0])
		cmd.Env = append(os.Environ(), roleVar+"="+role, nameVar+"="+name,
			"RANK="+strconv.Itoa(rank), "WORLD_SIZE="+strconv.Itoa(size), "LOCAL_RANK="+strconv.Itoa(rank), "LOCAL_WORLD_SIZE="+strconv.Itoa(size),
			"MASTER_ADDR=127.0.0.1", "MASTER_PORT=1", "SHARDFEED_ADDR="+w.Addr, "SHARDFEED_TOKEN="+w.Token,
			"GORACE=atexit_sleep_ms=0 "+os.Getenv("GORACE")) // by default, a program built with -race sleeps a second before it exits
		cmd.Env = append(cmd.Env, "SHARDFEED_REPORT_FD=3")
		cmd.ExtraFiles = []*os.File{report}
		if rank == 0 {
			cmd.Env = append(cmd.Env, "SHARDFEED_LISTEN_FD=4")
			cmd.ExtraFiles = append(cmd.ExtraFiles, file)
		}
		if !strings.Contains(name, "panic") {
			cmd.Stderr = os.Stderr
		}
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			cmd.Process.Kill()
			cmd.Wait()
		})
		ranks = append(ranks, rankProcess{cmd, bufio.NewReader(out), bufio.NewReader(reports)})
	}
	return ranks, w
}

// waitForResult waits for the process to exit, and returns the error that it reported, if any.
func (p rankProcess) waitForResult(t *testing.T) error {
	t.Helper()
	line, err := p.out.ReadString('\n')
	var words string
	if err == nil {
		err = json.Unmarshal([]byte(line), &words)
	}
	if err := errors.Join(err, p.Wait()); err != nil {
		return fmt.Errorf("the rank ended without a result: %w", err)
	}
	if words == "" {
		return nil
	}
	return errors.New(words)
}

func newSubprocessRunner(role string) grouptest.Run {
	return func(t *testing.T, size int, c grouptest.Case) []error {
		ranks, _ := startRanks(t, 0, size, role, c.Name)
		errs := make([]error, size)
		for rank, p := range ranks {
			errs[rank] = p.waitForResult(t)
		}
		return errs
	}
}

func TestGroupConformanceWithProcesses(t *testing.T) {
	t.Parallel()
	grouptest.TestGroup(t, long.Pick(t, []int{1, 2, 3}, []int{2}), newSubprocessRunner("case"))
}

// If RLIMIT_AS limits the address space, Join falls back to smaller shared memory arenas, and AllReduce still works.
func TestJoinWithLimitedAddressSpace(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the test needs /proc to measure the address space")
	}
	for _, c := range grouptest.Cases() {
		if c.Name == "all-reduce" {
			for rank, err := range newSubprocessRunner("limited")(t, 2, c) {
				if err != nil {
					t.Errorf("rank %d: %v", rank, err)
				}
			}
		}
	}
}

// allReduceUntilError calls AllReduce in a loop until it fails.
func allReduceUntilError(ctx context.Context, g *local.Group, _ string) error {
	v, err := g.Alloc(1 << 20)
	if err != nil {
		return err
	}
	if _, err := g.AllGather(ctx, nil); err != nil {
		return err
	}
	fmt.Println("ready")
	for {
		wait, err := g.AllReduce(ctx, v)
		if err == nil {
			err = wait()
		}
		if err != nil {
			return checkDeadRankError(g, err)
		}
	}
}

// blockInAllReduce blocks in an all-reduce that cannot complete, because the rank named by victim sleeps instead of
// participating.
func blockInAllReduce(ctx context.Context, g *local.Group, victim string) error {
	v, err := g.Alloc(100)
	if err != nil {
		return err
	}
	if _, err := g.AllGather(ctx, nil); err != nil {
		return err
	}
	if strconv.Itoa(g.Rank()) == victim {
		fmt.Println("ready")
		<-time.After(time.Hour) // select {} would trigger the deadlock detector
	}
	wait, err := g.AllReduce(ctx, v)
	if err != nil {
		return err
	}
	fmt.Println("ready")
	return checkDeadRankError(g, wait())
}

// checkDeadRankError checks that err is a RankError for another rank, and that the next operation on g returns the
// same error. It returns err wrapped with the prefix "found" if so, and with a description of the problem otherwise.
func checkDeadRankError(g *local.Group, err error) error {
	var rank *rendezvous.RankError
	if !errors.As(err, &rank) || rank.Rank == g.Rank() || rank.PID == 0 {
		return fmt.Errorf("the error names no rank: %w", err)
	}
	if _, again := g.AllGather(context.Background(), nil); again != err {
		return fmt.Errorf("the next call's error is %v, not %w", again, err)
	}
	return fmt.Errorf("found: %w", err)
}

// If a rank is killed, AllReduce fails on the other ranks with an error that contains the killed rank's number and
// pid.
func TestAllReduceErrorIdentifiesKilledRank(t *testing.T) {
	t.Parallel()
	const size = 3
	victims := long.Pick(t, size, 2)
	for _, role := range []string{"busy", "waiting"} {
		for victim := range victims {
			t.Run(fmt.Sprintf("%s/%d", role, victim), func(t *testing.T) {
				ranks, _ := startRanks(t, 0, size, role, strconv.Itoa(victim))
				for _, p := range ranks {
					if line, err := p.out.ReadString('\n'); line != "ready\n" {
						t.Fatalf(`the rank printed %q (error %v), want "ready"`, line, err)
					}
				}
				began := time.Now()
				ranks[victim].Process.Kill()
				for rank, p := range ranks {
					if rank == victim {
						continue
					}
					err := p.waitForResult(t)
					t.Logf("rank %d after %v: %v", rank, time.Since(began), err)
					for _, words := range []string{"found", fmt.Sprintf("rank %d ", victim), fmt.Sprintf("pid %d", ranks[victim].Process.Pid)} {
						if err == nil || !strings.Contains(err.Error(), words) {
							t.Errorf("rank %d does not say %q: %v", rank, words, err)
						}
					}
				}
			})
		}
	}
}

// Once the ranks have joined, their shared memory has no name, so killing all of them leaves no file behind. A rank
// that waits for another uses almost no processor time.
func TestWaitingRanksAreIdleAndLeaveNoFiles(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	// The ranks' startup costs differ a little, which matters less with a longer delay.
	timeouts.Retry(t, time.Second, func(delay time.Duration) error {
		ranks, _ := startRanks(t, 0, 2, "waiting", "1")
		for _, p := range ranks {
			if line, err := p.out.ReadString('\n'); line != "ready\n" {
				t.Fatalf(`the rank printed %q (error %v), want "ready"`, line, err)
			}
		}
		<-time.After(delay) // rank 1 is slow
		for _, p := range ranks {
			p.Process.Signal(unix.SIGSTOP) // so that no rank can clean up after the other's death
		}
		var used [2]time.Duration
		for rank, p := range ranks {
			p.Process.Kill()
			p.Wait()
			used[rank] = p.ProcessState.UserTime() + p.ProcessState.SystemTime()
		}
		t.Logf("processor time by rank: %v", used)
		if used[0]-used[1] > delay/5 {
			return fmt.Errorf("waiting for %v cost rank 0 %v more processor time than rank 1", delay, used[0]-used[1])
		}
		return nil
	})
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the temporary directory contains %v (error %v)", left, err)
	}
}

func TestPortableMode(t *testing.T) {
	t.Parallel()
	tests := []string{"TestAllReduceErrorIdentifiesKilledRank", "TestWaitingRanksAreIdleAndLeaveNoFiles",
		"TestJoinRejectsFileAdvertisedByFakeRank0", "TestGroupConformanceWithProcesses"}
	needs.PassInPortableMode(t, long.Pick(t, tests, tests[:3])...)
}

func init() {
	benchmarkProcesses = func(b *testing.B, ranks int, w workload) {
		_, world := startRanks(b, 1, ranks, "bench", w.name)
		g, err := local.Join(b.Context(), world)
		if err != nil {
			b.Fatal(err)
		}
		if err := errors.Join(runBenchmarkLeader(b.Context(), b, g, w), g.Close()); err != nil {
			b.Error(err)
		}
	}
}

// Without a token, an attacker can impersonate rank 0 and advertise an ordinary file as the shared memory. Join must
// fail without modifying that file.
func TestJoinRejectsFileAdvertisedByFakeRank0(t *testing.T) {
	victim := filepath.Join(t.TempDir(), "victim")
	const size = 1 << 20
	if err := os.WriteFile(victim, make([]byte, size+2<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(victim)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	before, err := file.Stat()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeouts.Hang)
	defer cancel()
	zero := rendezvous.World{Size: 2, LocalSize: 2, Addr: freeport.Addr(t)}
	left := make(chan error)
	go func() {
		defer close(left)
		impostor, err := rendezvous.Join(ctx, zero)
		if err != nil {
			left <- err
			return
		}
		defer impostor.Close()
		ticket := fmt.Sprintf(`{"PID":%d,"FD":%d,"Size":%d,"Check":""}`, os.Getpid(), file.Fd(), size)
		if portable.Enabled() {
			ticket = fmt.Sprintf(`{"Path":%q,"Size":%d,"Check":""}`, victim, size)
		}
		if err := impostor.Set(ctx, "local/memory", []byte(ticket)); err != nil {
			left <- err
		}
		<-impostor.Failed()
	}()
	if _, err := local.Join(ctx, rendezvous.World{Rank: 1, Size: 2, LocalRank: 1, LocalSize: 2, Addr: zero.Addr}); err == nil || !strings.Contains(err.Error(), "is not this run's shared memory") {
		t.Errorf("rank 1 joined a stranger: %v", err)
	}
	for err := range left {
		t.Error(err)
	}
	if after, err := file.Stat(); err != nil || !after.ModTime().Equal(before.ModTime()) {
		t.Errorf("%v, %v: the file was written", after, err)
	}
}
