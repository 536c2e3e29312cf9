//go:build unix

package launch

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/shardfeed/shardfeed/trainer/ranks/launch/internal/process"
)

// keeper is a watchdog process that kills the ranks if the launcher dies, which it detects by EOF on a pipe. Until
// then, the launcher sends it three kinds of lines:
//
//   - The SHARDFEED_LAUNCH=VALUE environment entry that marks the processes of a new attempt.
//   - A process group ID, when a rank has started.
//   - A negated process group ID, when a rank has exited.
type keeper struct {
	cmd  *exec.Cmd
	pipe *os.File
}

// keeperName is the argv[0] by which Init recognizes that it is running in the watchdog process. An environment
// variable is not used, because child processes would inherit it.
const keeperName = "shardfeed-keeper"

var initialized bool

// Init must be the first call in the main function of a program that calls [Run], and in the TestMain of its tests.
// Run starts a second copy of the program as a watchdog, which kills the ranks if the launcher dies. In that process,
// Init runs the watchdog and then exits. Otherwise it returns immediately.
func Init() {
	initialized = true
	if os.Args[0] != keeperName {
		return
	}
	signal.Ignore(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	marker, groups := readGroups(os.Stdin)
	for group := range groups {
		syscall.Kill(-group, syscall.SIGKILL)
	}
	process.KillMarked(marker)
	os.Exit(0)
}

// newKeeper starts the watchdog process in a new session, so that terminal signals do not reach it. It removes
// SHARDFEED_LAUNCH from the watchdog's environment, because an enclosing launcher would otherwise kill it too early.
func newKeeper() (*keeper, error) {
	if !initialized {
		return nil, errors.New("launch: launch.Init was not called; " +
			"call it at the start of main (or TestMain in tests) before using launch.Run")
	}
	self, err := process.Executable()
	if err != nil {
		return nil, fmt.Errorf("launch: failed to start the cleanup process: %w", err)
	}
	read, write, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("launch: failed to start the cleanup process: %w", err)
	}
	defer read.Close()
	cmd := &exec.Cmd{
		Path: self, Args: []string{keeperName}, Dir: "/", Stdin: read,
		Env:         slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, launchVariable+"=") }),
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cmd.Start(); err != nil {
		write.Close()
		return nil, fmt.Errorf("launch: failed to start the cleanup process: %w", err)
	}
	return &keeper{cmd, write}, nil
}

// These methods ignore write errors, so that the launcher keeps running if the watchdog has been killed.

func (k *keeper) beginAttempt(marker string) { fmt.Fprintln(k.pipe, marker) }
func (k *keeper) addGroup(group int)         { fmt.Fprintln(k.pipe, group) }
func (k *keeper) removeGroup(group int)      { fmt.Fprintln(k.pipe, -group) }

// stop kills the watchdog process and waits for it. All ranks must already have exited.
func (k *keeper) stop() {
	k.pipe.Close()
	k.cmd.Process.Kill()
	k.cmd.Wait()
}

// readGroups reads the launcher's messages from r until EOF. It returns the environment entry that marks the latest
// attempt's processes, and the IDs of the process groups that are still running.
func readGroups(r io.Reader) (marker string, groups map[int]bool) {
	groups = map[int]bool{}
	for lines := bufio.NewScanner(r); lines.Scan(); {
		group, err := strconv.Atoi(lines.Text())
		switch {
		case strings.HasPrefix(lines.Text(), launchVariable+"="):
			marker = lines.Text()
		case err != nil:
		case group > 1: // kill(2) gives 0 and -1 special meanings
			groups[group] = true
		default:
			delete(groups, -group)
		}
	}
	return marker, groups
}
