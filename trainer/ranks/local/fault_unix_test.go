//go:build unix

package local_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// fault describes a failure to inject: its kind, its timing and the affected ranks.
type fault struct {
	How string // "kill", "stop", "exit 0", "exit 3", "panic", "close" or "late"
	// When is "connect" (before rank 0's first reply), "join" (while the other ranks join), "between" (between two
	// collective operations), "inside" (during an all-reduce) or "end" (while the other ranks close the group).
	When    string
	Victims []int
	Timeout time.Duration
}

// rankReport is the result that a rank's process prints as JSON. A rank with an injected fault first prints an extra
// report that records the time of the fault.
type rankReport struct {
	At    time.Time
	Error string
	Dead  *rendezvous.RankError `json:",omitempty"`
	Late  *local.TimeoutError   `json:",omitempty"`
}

// faultMain is the main function of a rank's process in the fault injection tests. faultJSON is the JSON-encoded
// fault to inject.
func faultMain(faultJSON string) {
	var f fault
	err := json.Unmarshal([]byte(faultJSON), &f)
	w, wrong := rendezvous.FromEnv()
	if err := errors.Join(err, wrong); err != nil {
		panic(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*timeouts.Hang)
	defer cancel()
	victim := slices.Contains(f.Victims, w.Rank)
	if victim && f.When == "connect" {
		listener, err := net.FileListener(os.NewFile(uintptr(w.ListenFD), "listener"))
		if err != nil {
			panic(err)
		}
		for range w.Size - 1 {
			conn, err := listener.Accept()
			if err != nil {
				panic(err)
			}
			defer conn.Close()
		}
		f.inject(nil)
	}
	if victim && f.When == "join" {
		store, err := rendezvous.Join(ctx, w)
		if err == nil {
			f.inject(nil)
			err = cmp.Or(store.Close(), store.Err())
		}
		printRankReport(err)
		return
	}
	cfg := local.Config{Timeout: time.Minute}
	if f.When == "join" {
		cfg.Timeout = f.Timeout
	}
	g, err := cfg.Join(ctx, w)
	if err == nil {
		err = f.runCollectives(ctx, g, victim)
		defer g.Close()
	}
	printRankReport(err)
}

func printRankReport(err error) {
	found := rankReport{At: time.Now(), Error: fmt.Sprint(err)}
	errors.As(err, &found.Dead)
	errors.As(err, &found.Late)
	json.NewEncoder(os.Stdout).Encode(found)
}

// runCollectives runs a sequence of collective operations on g. If victim is true, it injects
// the fault at the point that f.When specifies.
func (f fault) runCollectives(ctx context.Context, g *local.Group, victim bool) error {
	v, err := g.Alloc(1000)
	if err != nil {
		return err
	}
	if _, err := g.AllGather(ctx, nil); err != nil {
		return err
	}
	g.SetTimeout(f.Timeout)
	if victim && (f.When == "between" || f.When == "end") {
		f.inject(g)
	}
	if f.When == "end" {
		return g.Close()
	}
	if victim && f.When == "inside" {
		g.SetReduceHook(func() { f.inject(g) })
	}
	wait, err := g.AllReduce(ctx, v)
	if err == nil {
		err = wait()
	}
	if _, again := g.AllGather(ctx, nil); err != nil && again != err {
		return fmt.Errorf("the next call's error is %v, not %w", again, err)
	}
	return err
}

const injectedDelay = 300 * time.Millisecond

func (f fault) inject(g *local.Group) {
	printRankReport(nil)
	switch f.How {
	case "kill":
		unix.Kill(os.Getpid(), unix.SIGKILL)
	case "stop":
		unix.Kill(os.Getpid(), unix.SIGSTOP)
		<-time.After(200 * time.Millisecond) // the signal may take effect later
	case "late":
		<-time.After(injectedDelay)
	case "exit 0":
		os.Exit(0)
	case "exit 3":
		os.Exit(3)
	case "panic": // panic in another goroutine, so that no deferred Close runs
		go panic("on purpose")
		<-time.After(time.Hour)
	case "close":
		go func() { // Close waits for the pending call
			g.Close()
			os.Exit(0)
		}()
		<-g.Failed()
	}
}

func (p rankProcess) readReport(t *testing.T) (found rankReport) {
	t.Helper()
	line, err := p.out.ReadString('\n')
	if err == nil {
		err = json.Unmarshal([]byte(line), &found)
	}
	if err != nil {
		t.Fatalf("reading the rank's report %q: %v", line, err)
	}
	return found
}

// checkFirstReportedFailure checks that victim is the first rank that is reported to the launcher as failed.
func checkFirstReportedFailure(ranks []rankProcess, victim int) error {
	for {
		line, err := ranks[0].reports.ReadString('\n')
		if err == nil && !strings.HasPrefix(line, "failed ") {
			continue // a progress report from Join
		}
		if line != fmt.Sprintln("failed", victim) {
			return fmt.Errorf("the first reported failure is %q (error %v), want rank %d", line, err, victim)
		}
		return nil
	}
}

func startRanksWithFault(t *testing.T, f fault) []rankProcess {
	t.Helper()
	name, err := json.Marshal(f)
	if err != nil {
		t.Fatal(err)
	}
	ranks, _ := startRanks(t, 0, 3, "fault", string(name))
	return ranks
}

// If a rank crashes, exits or leaves the group early, the other ranks promptly get an error that identifies it,
// without waiting for the timeout.
func TestEarlyRankExitIsDetectedPromptly(t *testing.T) {
	t.Parallel()
	hows := long.Pick(t, []string{"kill", "exit 0", "exit 3", "panic", "close"}, []string{"kill", "close"})
	for _, when := range []string{"connect", "join", "between", "inside"} {
		for _, how := range hows {
			for victim := range 2 {
				if how == "close" && when != "between" {
					continue // covered by package grouptest
				}
				if when == "connect" && victim != 0 {
					continue // only rank 0 accepts connections
				}
				t.Run(fmt.Sprintf("%s/%s/%d", when, how, victim), func(t *testing.T) {
					ranks := startRanksWithFault(t, fault{how, when, []int{victim}, time.Minute})
					at := ranks[victim].readReport(t).At
					for rank, p := range ranks {
						if rank == victim {
							continue
						}
						found := p.readReport(t)
						d := found.At.Sub(at)
						t.Logf("rank %d after %v: %s", rank, d, found.Error)
						if d > timeouts.Hang/2 { // half of the timeout
							t.Errorf("rank %d has found it out after %v", rank, d)
						}
						switch {
						case how == "close" && strings.Contains(found.Error, fmt.Sprintf("rank %d has left the group (pid %d)", victim, ranks[victim].Process.Pid)):
						case when == "connect" && strings.Contains(found.Error, fmt.Sprintf("the port closed before rank %d received a reply", rank)):
						case found.Dead != nil && found.Dead.Rank == victim && found.Dead.PID == ranks[victim].Process.Pid:
						default:
							t.Errorf("rank %d does not name rank %d: %s", rank, victim, found.Error)
						}
						if err := p.Wait(); err != nil {
							t.Errorf("rank %d: %v", rank, err)
						}
					}
					if how != "close" {
						if err := checkFirstReportedFailure(ranks, victim); err != nil {
							t.Error(err)
						}
					}
				})
			}
		}
	}
}

// If the shared memory cannot be opened because rank 0 has failed, Join returns rank 0's error.
func TestJoinReturnsRank0ErrorIfSharedMemoryIsMissing(t *testing.T) {
	_, w := startRanks(t, 1, 1, "", "")
	w.Size, w.LocalSize = 2, 2
	joined := make(chan error)
	go func() {
		one := w
		one.Rank, one.LocalRank, one.ListenFD = 1, 1, 0
		_, err := local.Join(t.Context(), one)
		joined <- err
	}()
	store, err := rendezvous.Join(t.Context(), w)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	if err := store.Set(t.Context(), "local/memory", fmt.Appendf(nil, `{"PID": %d, "FD": 1000000}`, os.Getpid())); err != nil {
		t.Fatal(err)
	}
	<-time.After(50 * time.Millisecond) // rank 1 usually reads the ticket by then; if not, it must return the same error
	store.Fail(errors.New("no space left"))
	var dead *rendezvous.RankError
	if err := <-joined; !errors.As(err, &dead) || dead.Rank != 0 || !strings.Contains(err.Error(), "no space left") {
		t.Errorf("the error is %v", err)
	}
}

// If ranks are suspended by SIGSTOP, the remaining ranks time out with an error that lists them. This holds even if
// rank 0, which hosts the rendezvous, is suspended. A suspended rank gets the timeout error after SIGCONT.
func TestTimeoutErrorListsSuspendedRanks(t *testing.T) {
	t.Parallel()
	tests := []fault{
		{Victims: []int{1}, When: "join"},
		{Victims: []int{0}, When: "between"},
		{Victims: []int{1, 2}, When: "inside"},
		{Victims: []int{0}, When: "join"},
		{Victims: []int{1}, When: "between"},
		{Victims: []int{0}, When: "inside"},
		{Victims: []int{1}, When: "inside"},
		{Victims: []int{0, 2}, When: "between"},
	}
	for _, f := range long.Pick(t, tests, tests[:4]) {
		t.Run(fmt.Sprintf("%s/%v", f.When, f.Victims), func(t *testing.T) {
			t.Parallel()
			timeouts.Retry(t, time.Second, func(timeout time.Duration) error {
				f.How, f.Timeout = "stop", timeout
				return testSuspendedRanks(t, f)
			})
		})
	}
}

// testSuspendedRanks runs one case of TestTimeoutErrorListsSuspendedRanks. It returns an error if the ranks blame the
// wrong ones, as they do if a running rank is later than f.Timeout too.
func testSuspendedRanks(t *testing.T, f fault) error {
	ranks := startRanksWithFault(t, f)
	var at time.Time
	for _, victim := range f.Victims {
		stopped := ranks[victim].readReport(t)
		if stopped.Error != fmt.Sprint(nil) {
			return fmt.Errorf("rank %d failed before it was suspended: %s", victim, stopped.Error)
		}
		if stopped.At.After(at) {
			at = stopped.At
		}
	}
	for rank, p := range ranks {
		if slices.Contains(f.Victims, rank) {
			continue
		}
		found := p.readReport(t)
		t.Logf("rank %d after %v: %s", rank, found.At.Sub(at), found.Error)
		if f.When == "join" && strings.Contains(found.Error, "rank 0") {
			continue // rank 0 may have been suspended before it announced that all ranks had joined
		}
		if found.Late == nil || !slices.Equal(found.Late.Ranks, f.Victims) || found.Late.After != f.Timeout {
			return fmt.Errorf("rank %d does not name exactly %v: %s", rank, f.Victims, found.Error)
		}
		if err := p.Wait(); err != nil {
			t.Errorf("rank %d: %v", rank, err)
		}
		if d := time.Since(at); d > f.Timeout+timeouts.Hang/2 {
			t.Errorf("rank %d exited after %v", rank, d)
		}
	}
	if err := checkFirstReportedFailure(ranks, f.Victims[0]); err != nil {
		return err
	}
	for _, victim := range f.Victims {
		ranks[victim].Process.Signal(unix.SIGCONT)
	}
	for _, victim := range f.Victims {
		found := ranks[victim].readReport(t)
		t.Logf("rank %d after resuming: %s", victim, found.Error)
		isBlamed := found.Late != nil && slices.Contains(found.Late.Ranks, victim)
		if f.When != "join" && (!isBlamed || !strings.Contains(found.Error, "timed out waiting for this rank")) {
			t.Errorf("rank %d resumes and gets %s", victim, found.Error)
		}
		if err := ranks[victim].Wait(); err != nil {
			t.Error(err)
		}
	}
	return nil
}

// If a rank is delayed by less than the timeout, the other ranks wait for it and no error occurs.
func TestDelayShorterThanTimeoutIsTolerated(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"between", "inside", "end"} {
		t.Run(when, func(t *testing.T) {
			ranks := startRanksWithFault(t, fault{"late", when, []int{1}, time.Minute})
			at := ranks[1].readReport(t).At
			for rank, p := range ranks {
				found := p.readReport(t)
				if found.Error != fmt.Sprint(nil) {
					t.Errorf("rank %d: %s", rank, found.Error)
				}
				if waits := when != "end" || rank == 0; waits && found.At.Sub(at) < injectedDelay {
					t.Errorf("rank %d has not waited", rank)
				}
			}
		})
	}
}

// If a rank never closes the group, Close on rank 0 times out with an error that identifies that rank.
func TestCloseTimesOutWaitingForSuspendedRank(t *testing.T) {
	t.Parallel()
	timeouts.Retry(t, time.Second, func(timeout time.Duration) error {
		ranks := startRanksWithFault(t, fault{"stop", "end", []int{1}, timeout})
		at := ranks[1].readReport(t).At
		if found := ranks[2].readReport(t); found.Error != fmt.Sprint(nil) {
			return fmt.Errorf("rank 2: %s", found.Error)
		}
		found := ranks[0].readReport(t)
		t.Logf("rank 0 after %v: %s", found.At.Sub(at), found.Error)
		if found.Late == nil || !slices.Equal(found.Late.Ranks, []int{1}) || !strings.Contains(found.Error, "close of rank 0") {
			return fmt.Errorf("rank 0: %s", found.Error)
		}
		if d := found.At.Sub(at); d > timeout+timeouts.Hang/2 {
			t.Errorf("Close took %v", d)
		}
		ranks[1].Process.Signal(unix.SIGCONT)
		if found := ranks[1].readReport(t); found.Dead == nil || found.Dead.Rank != 0 || !strings.Contains(found.Error, "rank 1 has not arrived") {
			t.Errorf("rank 1: %s", found.Error)
		}
		return nil
	})
}

// Suspending all ranks with SIGSTOP for longer than the timeout does not make it expire.
func TestSuspendingAllRanksDoesNotCauseTimeout(t *testing.T) {
	t.Parallel()
	timeouts.Retry(t, 2*time.Second, func(timeout time.Duration) error {
		ranks := startRanksWithFault(t, fault{"late", "between", []int{1}, timeout})
		ranks[1].readReport(t)
		for _, p := range ranks {
			p.Process.Signal(unix.SIGSTOP)
		}
		<-time.After(timeout + 500*time.Millisecond)
		for _, rank := range []int{0, 2, 1} {
			ranks[rank].Process.Signal(unix.SIGCONT)
		}
		for rank, p := range ranks {
			if found := p.readReport(t); found.Error != fmt.Sprint(nil) {
				return fmt.Errorf("rank %d: %s", rank, found.Error)
			}
		}
		return nil
	})
}
