package cachedir

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/shardfeed/shardfeed/internal/waiting/stall"
)

const (
	lockFile = ".lock" // in a directory that package atomicdir locks

	// stoppedWarning is how long a process must be stopped to be named. Profilers stop one briefly.
	stoppedWarning = time.Second
	stoppedTimeout = 5 * time.Minute
	// holderInterval is the time between two looks at the process.
	holderInterval = 250 * time.Millisecond
)

// lockHolder watches the process that has a lock. The wait has no limit while that process runs, and
// ends at the lock's Timeout if it is stopped.
type lockHolder struct {
	lock       Lock
	looked     time.Time
	pid        int           // 0 unless it was stopped at the last look
	stoppedFor time.Duration // as seen by this process, which may have been stopped with it
	warned     bool
	stalled    *stall.Wait // lasts while the process is stopped
}

// await waits until the lock seems free. busy is the error of the attempt to take it.
func (h *lockHolder) await(ctx context.Context, busy error) error {
	h.stalled = stall.NewWait(ctx)
	defer h.stalled.End()
	for {
		if err := h.check(busy); err != nil {
			return err
		}
		if err := pause(ctx); err != nil {
			return err
		}
		release, held := tryFlock(filepath.Join(h.lock.Dir, lockFile), true) // far cheaper than an attempt
		release()
		if !held {
			return nil
		}
	}
}

// check reports the wait for the holder. It fails if that has been stopped for the lock's Timeout.
func (h *lockHolder) check(busy error) error {
	if time.Since(h.looked) >= holderInterval {
		h.look()
	}
	why := busy.Error()
	if h.pid != 0 {
		why = fmt.Sprintf("process %d, which is suspended and holds a lock in cache %s", h.pid, h.lock.root())
	}
	if h.lock.Waiting != nil {
		h.lock.Waiting(why)
	}
	if h.pid == 0 {
		h.stalled.End()
		return nil
	}
	h.stalled.For(why)
	advice := fmt.Sprintf("resume the process with kill -CONT %d, or terminate it", h.pid)
	if timeout := cmp.Or(h.lock.Timeout, stoppedTimeout); h.stoppedFor >= timeout {
		return fmt.Errorf("timed out after %v waiting for %s; %s, or increase Options.Timeout", timeout, why, advice)
	}
	if h.stoppedFor >= stoppedWarning && !h.warned {
		h.warned = true
		h.lock.warn(fmt.Sprintf("waiting for %s; %s", why, advice))
	}
	return nil
}

func (h *lockHolder) look() {
	if pid := stoppedHolder(h.lock.Dir); pid != 0 && pid == h.pid {
		h.stoppedFor += min(time.Since(h.looked), 4*holderInterval)
	} else {
		h.pid, h.stoppedFor = pid, 0
	}
	h.looked = time.Now()
}

// stoppedHolder returns the process that has locked a directory, if it is on this machine, and a
// signal or a debugger has stopped it. Otherwise it returns 0.
func stoppedHolder(dir string) (pid int) {
	var host string
	if _, err := fmt.Sscanf(string(readRegular(dir, lockFile)), "process %d on %s", &pid, &host); err != nil { // as atomicdir writes it
		return 0
	}
	if own, _ := os.Hostname(); host != own {
		return 0
	}
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))         // other systems have none
	state := bytes.TrimSpace(stat[bytes.LastIndexByte(stat, ')')+1:]) // the name of the program comes before
	if len(state) == 0 || state[0] != 'T' && state[0] != 't' {
		return 0
	}
	return pid
}
