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

// keeper is a process that kills the ranks if the launcher dies. It notices
// that when the pipe from the launcher closes. Before, it reads from the pipe,
// a line each, the mark of every attempt and its process groups: a number,
// which is negative once the group has ended.
type keeper struct {
	cmd  *exec.Cmd
	pipe *os.File
}

// keeperName is the name of the process, which tells Init that it is the
// keeper. An environment variable would be inherited by its children.
const keeperName = "shardfeed-keeper"

var initialized bool

// Init must be the first call in the main function of a program that calls
// [Run], and in the TestMain of its tests. Run starts the program a second
// time, as the process that kills the ranks if the launcher dies; in that
// process Init does this work and exits. Otherwise it returns at once.
func Init() {
	initialized = true
	if os.Args[0] != keeperName {
		return
	}
	signal.Ignore(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	mark, groups := readGroups(os.Stdin)
	for group := range groups {
		syscall.Kill(-group, syscall.SIGKILL)
	}
	process.KillMarked(mark)
	os.Exit(0)
}

// newKeeper starts the keeper in its own session, so that signals from a
// terminal don't reach it. The keeper must not carry the mark of an outer
// launch, which would kill it too early.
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

// These methods ignore errors: the launcher goes on without a keeper that was
// killed.

func (k *keeper) begin(mark string) { fmt.Fprintln(k.pipe, mark) }
func (k *keeper) add(group int)     { fmt.Fprintln(k.pipe, group) }
func (k *keeper) remove(group int)  { fmt.Fprintln(k.pipe, -group) }

// stop ends the keeper. All groups have ended before.
func (k *keeper) stop() {
	k.pipe.Close()
	k.cmd.Process.Kill()
	k.cmd.Wait()
}

// readGroups reads until the launcher ends. It returns the last mark and the
// process groups that have not ended.
func readGroups(r io.Reader) (mark string, groups map[int]bool) {
	groups = map[int]bool{}
	for lines := bufio.NewScanner(r); lines.Scan(); {
		group, err := strconv.Atoi(lines.Text())
		switch {
		case strings.HasPrefix(lines.Text(), launchVariable+"="):
			mark = lines.Text()
		case err != nil:
		case group > 1: // kill(2) gives 0 and -1 special meanings
			groups[group] = true
		default:
			delete(groups, -group)
		}
	}
	return mark, groups
}
