package launch

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch/internal/process"
)

// The tests in this file need /proc.

// HasMarker must not match any process if the environment marker is empty. The watchdog's marker is empty if the
// launcher dies before it starts any ranks.
func TestEmptyMarkerMatchesNoProcess(t *testing.T) {
	for _, dir := range []string{"/proc/self", "/proc/" + strconv.Itoa(os.Getppid())} {
		if found, unsure := process.HasMarker(dir, ""); found || unsure {
			t.Fatalf("%s is marked", dir)
		}
	}
}

// The watchdog process ignores SIGINT, SIGTERM, SIGHUP and SIGQUIT, so it can still clean up when the launcher is
// killed afterwards.
func TestWatchdogIgnoresTerminationSignals(t *testing.T) {
	out, cmd := startLauncher(t, "parent that holds")
	out.readRankPIDs(2)
	keepers := findChildren(t, cmd.Process.Pid, "shardfeed-keeper")
	for _, keeper := range keepers {
		waitUntilSignalIgnored(t, keeper, syscall.SIGTERM) // wait for the watchdog to initialize
	}
	for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT} {
		for _, keeper := range keepers {
			syscall.Kill(keeper, s)
		}
	}
	cmd.Process.Kill()
	out.pids = append(out.pids, keepers...)
	out.checkAllExited()
}

// waitUntilSignalIgnored polls /proc until the process with the given pid ignores the signal s.
func waitUntilSignalIgnored(t *testing.T, pid int, s syscall.Signal) {
	t.Helper()
	for deadline := time.Now().Add(timeouts.Hang); time.Now().Before(deadline); {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		_, mask, _ := strings.Cut(string(status), "SigIgn:\t")
		mask, _, _ = strings.Cut(mask, "\n")
		if bits, err := strconv.ParseUint(mask, 16, 64); err == nil && bits&(1<<(s-1)) != 0 {
			return
		}
	}
	t.Fatalf("process %d does not ignore %v", pid, s)
}
