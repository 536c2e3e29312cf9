//go:build unix

package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// The faults to inject into a rank, and the failpoints at which to inject them. The "slow" fault is a delay shorter
// than the timeout.
var (
	faults = []string{"kill", "stop", "exit 0", "exit 3", "panic", "slow"}
	places = []string{"rendezvous", "first step", "mid-epoch", "evaluation", "checkpoint"}
)

const (
	faultRanks   = 3
	faultTimeout = 3 * time.Second // for the "stop" fault, which only the timeout reveals
	faultSlow    = time.Second
)

// faultVariable is the environment variable that specifies a fault to inject, for example "stop at evaluation on rank
// 1 noted in FILE". Its value also identifies the processes of a run. Restarted ranks ignore it.
const faultVariable = "SHARDFEED_TEST_FAULT"

// failpointFromEnv returns a failpoint that injects the fault or pause requested by the environment, or a no-op if
// none applies to this rank.
func failpointFromEnv() func(string) {
	if shouldPauseRank() {
		return newPauseFailpoint()
	}
	what, rest, _ := strings.Cut(os.Getenv(faultVariable), " at ")
	where, rest, _ := strings.Cut(rest, " on rank ")
	victim, file, _ := strings.Cut(rest, " noted in ")
	attempt, _ := strconv.Atoi(os.Getenv("TORCHELASTIC_RESTART_COUNT"))
	if victim == "" || os.Getenv("RANK") != victim || attempt > 0 {
		return noFailpoint
	}
	// Start a process in a separate session, which the rank will leave behind.
	self, err := os.Executable()
	if err != nil {
		panic(err)
	}
	if err := (&exec.Cmd{Path: self, Args: []string{"lasting"}, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}).Start(); err != nil {
		panic(err)
	}
	var once sync.Once
	return func(place string) {
		if place != where {
			return
		}
		once.Do(func() {
			if err := os.WriteFile(file, []byte(strconv.FormatInt(time.Now().UnixNano(), 10)), 0o666); err != nil {
				panic(err)
			}
			switch what {
			case "kill":
				syscall.Kill(os.Getpid(), syscall.SIGKILL)
			case "stop":
				syscall.Kill(os.Getpid(), syscall.SIGSTOP)
			case "exit 0":
				os.Exit(0)
			case "exit 3":
				os.Exit(3)
			case "panic":
				panic("a fault")
			case "slow":
				<-time.After(faultSlow)
			}
		})
	}
}

// holdVariable is an environment variable that makes rank 1 pause after the first epoch, so that the run cannot
// finish before the test interrupts it. Its value is the name of the launcher's rank variable, such as SLURM_PROCID.
// Restarted ranks do not pause.
const holdVariable = "SHARDFEED_TEST_HOLD"

func shouldPauseRank() bool {
	torchRestarts, _ := strconv.Atoi(os.Getenv("TORCHELASTIC_RESTART_COUNT"))
	slurmRestarts, _ := strconv.Atoi(os.Getenv("SLURM_RESTART_COUNT"))
	return os.Getenv(os.Getenv(holdVariable)) == "1" && torchRestarts+slurmRestarts == 0
}

// newPauseFailpoint returns a failpoint that blocks the first evaluation until the process receives SIGUSR1.
func newPauseFailpoint() func(string) {
	told := make(chan os.Signal, 1)
	signal.Notify(told, syscall.SIGUSR1)
	wait := sync.OnceFunc(func() { <-told })
	return func(place string) {
		if place == "evaluation" {
			wait()
		}
	}
}

// When a rank crashes, exits early or hangs, the run fails, the launcher and the surviving ranks identify that rank,
// and no process is left running. A rank that is only slow does not fail the run.
func TestRankFailuresAreDetected(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	var detected detectionTimes
	// The subset has each fault, each place and both victims.
	subset := []string{"exit 0 at rendezvous on rank 1", "kill at first step on rank 0", "stop at mid-epoch on rank 1",
		"panic at evaluation on rank 1", "exit 3 at checkpoint on rank 0", "slow at checkpoint on rank 1"}
	subset = long.Pick(t, nil, subset)
	for n, what := range faults {
		for k, where := range places {
			for victim := range 2 {
				name := fmt.Sprintf("%s at %s on rank %d", what, where, victim)
				if subset != nil && !slices.Contains(subset, name) {
					continue
				}
				if subset == nil && raceEnabled && (n+k+victim)%4 != 0 {
					continue // run a quarter of the cases under the race detector
				}
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					try := func(timeout time.Duration) error {
						return testInjectedFault(t, data, what, where, victim, timeout, &detected)
					}
					if what == "stop" {
						timeouts.Retry(t, faultTimeout, try)
					} else if err := try(timeouts.Hang); err != nil {
						t.Error(err)
					}
				})
			}
		}
	}
	t.Cleanup(func() { detected.log(t) })
}

// detectionTimes records how long it took to detect a failed rank, grouped by the kind of fault.
type detectionTimes struct {
	mu      sync.Mutex
	byFault map[string][]time.Duration
}

// add records how long it took to detect one fault.
func (d *detectionTimes) add(faultKind string, elapsed time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byFault == nil {
		d.byFault = map[string][]time.Duration{}
	}
	d.byFault[faultKind] = append(d.byFault[faultKind], elapsed)
}

// log prints the median and maximum detection time for each kind of fault.
func (d *detectionTimes) log(t *testing.T) {
	for what, all := range d.byFault {
		slices.Sort(all)
		t.Logf("%s: named after %v (median), %v (at most), of %d", what, all[len(all)/2].Round(time.Millisecond), all[len(all)-1].Round(time.Millisecond), len(all))
	}
}

// rankMessage matches an error line printed by a rank, and captures the rank number and the message.
var rankMessage = regexp.MustCompile(`shardfeed: rank (\d+): (.*)`)

// testInjectedFault runs a training job in which victimRank suffers a fault at the named failpoint, and checks how
// the launcher and the other ranks respond. It records the time that they took to report the fault in detected.
// It returns the errors that a rank which is later than the timeout could cause too.
func testInjectedFault(t *testing.T, dataDir, faultKind, failpointName string, victimRank int, timeout time.Duration, detected *detectionTimes) error {
	file, dir := t.TempDir()+"/noted", t.TempDir()
	mark := fmt.Sprintf("%s at %s on rank %d noted in %s", faultKind, failpointName, victimRank, file)
	cmd := exec.Command("shardfeed", trainArgs(dataDir, "--nproc", fmt.Sprint(faultRanks), "--timeout", timeout.String(), "--grace", "10s",
		"--checkpoint", dir, "--checkpoint-every", "5")...)
	processes := newProcessRegistry(t)
	// loading OpenBLAS would take a fifth of the test time
	cmd.Env = append(os.Environ(), faultVariable+"="+mark, "SHARDFEED_BLAS=vek", processes.variable())
	var stdout bytes.Buffer
	cmd.Stdout = &stdout
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var said strings.Builder
	named := map[int]time.Time{} // when each rank reported the failed rank
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		fmt.Fprintln(&said, lines.Text())
		// The output of the ranks is interleaved, so the message may start in the middle of a line.
		if found := rankMessage.FindStringSubmatch(lines.Text()); found != nil && strings.Contains(found[2], fmt.Sprintf("rank %d", victimRank)) {
			rank, _ := strconv.Atoi(found[1])
			named[rank] = time.Now()
		}
	}
	waited, ended := cmd.Wait(), time.Now()
	checkNoLeakedProcesses(t, processes)
	text, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("the fault did not happen: %v\n%s", err, said.String())
	}
	ns, _ := strconv.ParseInt(string(text), 10, 64)
	began := time.Unix(0, ns)
	if faultKind == "slow" {
		if waited != nil {
			t.Fatalf("%v\n%s", waited, said.String())
		}
		if r := parseTrainOutput(t, stdout.String()); len(r.losses) != epochs*perEpoch {
			t.Errorf("got %d steps, want %d", len(r.losses), epochs*perEpoch)
		}
		return nil
	}
	exit := new(exec.ExitError)
	if !errors.As(waited, &exit) || exit.ExitCode() != 1 {
		t.Errorf("the launcher ended with %v, want exit status 1\n%s", waited, said.String())
	}
	// The last line is the launcher's message. It starts with the first failure.
	lines := strings.Split(strings.TrimSpace(said.String()), "\n")
	if first, _, _ := strings.Cut(strings.TrimPrefix(lines[len(lines)-1], "shardfeed: launch: the first to fail was "), " ("); !strings.HasSuffix(first, fmt.Sprintf("rank %d", victimRank)) {
		return fmt.Errorf("the launcher does not name rank %d first:\n%s", victimRank, said.String())
	}
	// If a rank exits before the rendezvous, only the launcher can detect it.
	if failpointName == "rendezvous" && faultKind != "stop" {
		detected.add(faultKind+", by the launcher", ended.Sub(began))
		return nil
	}
	limit := timeouts.Hang / 2
	if faultKind == "stop" {
		limit += timeout
	}
	for rank := range faultRanks {
		at, ok := named[rank]
		switch {
		case rank == victimRank:
		case !ok:
			return fmt.Errorf("rank %d does not name rank %d:\n%s", rank, victimRank, said.String())
		case at.Sub(began) > limit:
			t.Errorf("rank %d names rank %d after %v", rank, victimRank, at.Sub(began))
		default:
			detected.add(faultKind, at.Sub(began))
		}
	}
	return nil
}

// checkNoLeakedProcesses fails the test if any registered process keeps running.
func checkNoLeakedProcesses(t *testing.T, processes processRegistry) {
	t.Helper()
	if left := waitForExit(timeouts.Hang/2, processes.running()); len(left) > 0 {
		t.Fatalf("after the run there are still the processes %v", left)
	}
}

// The ranks exit if the launcher is killed, but keep training if it is only suspended with SIGSTOP.
func TestKilledOrSuspendedLauncher(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	for _, what := range []string{"kill", "stop"} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			// Delay one rank so that the run is still in progress when the signal arrives.
			mark := fmt.Sprintf("slow at mid-epoch on rank 1 noted in %s", t.TempDir()+"/noted")
			cmd := exec.Command("shardfeed", trainArgs(data, "--nproc", fmt.Sprint(faultRanks), "--timeout", timeouts.Hang.String())...)
			processes := newProcessRegistry(t)
			cmd.Env = append(os.Environ(), faultVariable+"="+mark, processes.variable())
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			stdout := stdoutScanner(t, cmd)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			steps := 0
			for steps < 3 && stdout.Scan() {
				steps++
			}
			signal := syscall.SIGKILL
			if what == "stop" {
				signal = syscall.SIGSTOP
			}
			if err := syscall.Kill(cmd.Process.Pid, signal); err != nil {
				t.Fatal(err)
			}
			if what == "stop" {
				for steps < epochs*(perEpoch+1)+1 && stdout.Scan() { // the ranks finish while the launcher is suspended
					steps++
				}
				if err := syscall.Kill(cmd.Process.Pid, syscall.SIGCONT); err != nil {
					t.Fatal(err)
				}
			}
			for stdout.Scan() {
				steps++
			}
			err := cmd.Wait()
			checkNoLeakedProcesses(t, processes)
			if what == "stop" && (err != nil || steps != epochs*(perEpoch+1)+1) {
				t.Errorf("stopped and continued: %v after %d lines\n%s", err, steps, stderr.String())
			}
		})
	}
}

// With --max-restarts, training recovers from a killed rank and matches an uninterrupted run. The restarted ranks
// must be able to lock the checkpoint directory even though the killed rank left a child process behind.
func TestTrainRestartsAfterRankIsKilled(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data, dir := writeSmallDataset(t), t.TempDir()
	want := mustTrain(t, data)
	mark := fmt.Sprintf("kill at mid-epoch on rank 0 noted in %s", t.TempDir()+"/noted")
	stdout, stderr, status := runShardfeed(t, []string{faultVariable + "=" + mark}, trainArgs(data, "--max-restarts", "1", "--checkpoint", dir, "--checkpoint-every", "3")...)
	if status != 0 || !strings.Contains(stderr, "restarting all ranks") {
		t.Fatalf("exit status %d: %s", status, stderr)
	}
	if got := parseTrainOutput(t, stdout); !maps.Equal(got.losses, want.losses) || !maps.Equal(got.accuracy, want.accuracy) {
		t.Error("after the restart the run differs from an undisturbed one")
	}
}
