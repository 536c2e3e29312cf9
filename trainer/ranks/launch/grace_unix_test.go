//go:build unix

package launch

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// slowSaver is a shell script that needs longer than failureGrace to save after SIGTERM. It then creates the file $0.
const slowSaver = `trap 'sleep 4; : >"$0"; exit' TERM; echo ready $RANK $$; while :; do sleep 0.05; done`

// By default, a preempted rank has more time than a rank whose peer has failed, even if a script has started it.
func TestPreemptedRankCanSave(t *testing.T) {
	t.Parallel()
	for name, wrapper := range map[string][]string{"direct": nil, "wrapped": {"sh", "-c", `"$@"; exit $?`, "sh"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			saved := filepath.Join(t.TempDir(), "saved")
			cfg := helperConfig("", 1)
			cfg.Args, cfg.Grace = append(wrapper, "sh", "-c", slowSaver, saved), 0
			s := runInBackground(t, cfg)
			s.nextPID("ready")
			s.cancel(context.Canceled)
			if failed := s.waitForError(); strings.Contains(failed.Error(), "killed") {
				t.Errorf("Run returned %v, want no killed rank", failed)
			}
			if _, err := os.Stat(saved); err != nil {
				t.Errorf("the rank has not saved: %v", err)
			}
		})
	}
}

func TestKillAfterGracePeriodIsReported(t *testing.T) {
	t.Parallel()
	for name, wrapper := range map[string][]string{"direct": nil, "wrapped": {"sh", "-c", `"$@"; exit $?`, "sh"}} {
		t.Run(name, func(t *testing.T) {
			cfg := helperConfig("stubborn", 2)
			cfg.Args, cfg.Grace = append(wrapper, cfg.Args...), 50*time.Millisecond
			s := runInBackground(t, cfg)
			s.readRankPIDs(2)
			s.cancel(errors.New("enough"))
			const want = "launch: the ranks were terminated: enough; killed ranks 0, 1, still running at the end of the grace period of 50ms; "
			if got := s.waitForError().Error(); !strings.HasPrefix(got, want) || !strings.HasSuffix(got, "increase Config.Grace") {
				t.Errorf("Run returned %q, want %q and advice about Config.Grace", got, want)
			}
		})
	}
}

func TestDefaultGraceAfterFailureIsShort(t *testing.T) {
	t.Parallel()
	cfg := helperConfig("stubborn", 2)
	cfg.Grace = 0
	s := runInBackground(t, cfg)
	syscall.Kill(s.readRankPIDs(2)["0"], syscall.SIGKILL)
	const want = "killed rank 1, still running at the end of the grace period of 3s"
	if got := s.waitForError().Error(); !strings.Contains(got, want) {
		t.Errorf("Run returned %q, want it to contain %q", got, want)
	}
}
