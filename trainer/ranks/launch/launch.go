// Package launch starts a program as several ranks on this machine, as torchrun does, and stops them together. Call
// [Init] at the start of main, and then [Run] with a [Config]. The shardfeed launch command does this for any
// program.
//
// [Run] sets torchrun's environment variables, so programs written for torchrun work. It also sets variables that let
// package rendezvous connect the ranks faster. If a rank fails, Run terminates the other ranks, and restarts all of
// them if [Config.MaxRestarts] allows it. Each start is called an attempt.
//
// No process is left running. Each rank leads a process group, which Run kills when the rank exits. Run also kills
// descendants that have left the group, such as daemons. It finds them by the variable SHARDFEED_LAUNCH in their
// environment, so it misses those that have replaced their environment or run as a different user. On macOS it also
// misses Apple's own programs, whose environment the system hides.
//
// Cleanup works even if the launcher (the process that calls Run) is killed, because a second copy of the program,
// named shardfeed-keeper, acts as a watchdog. This is why main must call [Init] first.
//
// On Windows, Run returns an error. Start the ranks as goroutines with local.Spawn instead, or use WSL.
package launch

import (
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

// Config configures [Run]. Only Nproc and Args are required.
type Config struct {
	// Nproc is the number of ranks on this machine, at least 1. [CPUs] returns
	// the number of processors.
	Nproc int
	// Args are the program and its arguments. If the program has no slash in
	// its name, Run looks for it in PATH.
	Args []string
	// Env is the environment of the ranks, as NAME=VALUE, to which Run adds its
	// variables. nil means the environment of this process.
	Env []string

	// MasterAddr is the address of this machine at which the other ranks find
	// rank 0. "" means 127.0.0.1.
	MasterAddr string
	// MasterPort is the value of MASTER_PORT, for programs that don't use
	// package rendezvous. Run fails if the port is in use. 0 means a free port,
	// which changes with each attempt.
	MasterPort int

	// Nodes is the number of machines that take part in the run. 0 means 1.
	// Call Run on each, with the same Nodes, Rendezvous and Secret; Nproc may
	// differ. MaxRestarts is not supported with more than one machine.
	Nodes int
	// Node is the zero-based index of this machine.
	Node int
	// Rendezvous is the host:port on node 0 to which the launchers connect. If MasterAddr is "", the ranks also find
	// rank 0 at this host.
	Rendezvous string
	// MeetTimeout limits how long the launchers wait for each other. 0 means 5
	// minutes.
	MeetTimeout time.Duration
	// Secret is a long random string that every node must know in order to join. "" means the default of
	// rendezvous.Join: SHARDFEED_TOKEN, or else a secret in the home directory, which the nodes must then share.
	Secret string

	// MaxRestarts is the maximum number of times that Run restarts all ranks after a failure.
	MaxRestarts int
	// Restarted, if not nil, is called before each restart with the restart count, starting at 1, and the *Error of
	// the previous attempt.
	Restarted func(attempt int, err error)

	// Stdout and Stderr receive the output of the ranks. nil means os.Stdout and os.Stderr. The standard input of the
	// ranks is empty.
	//
	// With Prefix or LogDir, Run copies the output line by line. Lines from different ranks are never mixed, unless a
	// line is longer than 1 MiB. If writing fails, for example to a closed pipe, Run terminates the ranks.
	Stdout, Stderr *os.File
	// Prefix puts the rank before each line: "[3] ".
	Prefix bool
	// LogDir, if not "", is a directory to which Run also writes the output of
	// each rank: attempt-0/rank-3/stdout.log and stderr.log. It appends to
	// existing files.
	LogDir string

	// Timeout limits how long the remaining ranks may run after one has exited successfully. Ranks that exceed it
	// count as failed. 0 means no limit.
	Timeout time.Duration
	// Grace is the time between SIGTERM and SIGKILL. 0 means 30 s if the context
	// of Run is done, so that preempted ranks can save a checkpoint, and 3 s after
	// a failure. A negative Grace means none.
	Grace time.Duration
	// Signals, if not nil, are signals that Run forwards to the ranks but not
	// to their children. They don't end the run; only the context of Run does.
	// To cut the grace period short, send os.Kill.
	Signals <-chan os.Signal
}

// CPUs returns the number of processors that this process may use. It considers
// CPU affinity and the quota of the cgroup. The variable GOMAXPROCS overrides both.
func CPUs() int { return runtime.GOMAXPROCS(0) }

// Error is returned by [Run] if the run fails after its ranks have started.
type Error struct {
	// Failures are the ranks that failed. If Cause is nil, the first to fail
	// comes first, according to package rendezvous if the ranks use it. The
	// others follow in the order in which they ended.
	Failures []Failure
	// Cause is set if Run terminated the ranks before any of them failed. It is either the context's cause or an
	// error from writing their output. It is also set if a signal canceled the context shortly after a rank failed,
	// since the signal may have killed that rank.
	Cause error
	// Earlier contains the errors of previous attempts, if the ranks were restarted.
	Earlier []*Error

	forcedKill forcedKill
}

// forcedKill describes the ranks that Run killed because they had not exited when they were asked to.
type forcedKill struct {
	ranks       []int
	grace       time.Duration
	wasCutShort bool // whether os.Kill in Config.Signals ended the grace period
}

// String returns text to append to the description of an attempt. It is empty if no rank was killed.
func (k forcedKill) String() string {
	if len(k.ranks) == 0 {
		return ""
	}
	ranks := collective.FormatRanks(k.ranks)
	if k.wasCutShort {
		return fmt.Sprintf("; killed %s on request, before the grace period of %v (Config.Grace) had ended", ranks, k.grace)
	}
	return fmt.Sprintf("; killed %s, still running at the end of the grace period of %v; "+
		"to allow more time, such as for saving a checkpoint, increase Config.Grace", ranks, k.grace)
}

// Failure describes how a rank ended.
type Failure struct {
	Rank, PID int
	Exit      int    // exit status; -1 if killed by a signal; 0 if the rank exited while other ranks still needed it
	Signal    string // the signal that killed the rank, such as "killed"
	Told      bool   // whether Run had asked the rank to terminate

	// Late is set to Config.Timeout if the rank was still running that long after another rank had exited
	// successfully.
	Late time.Duration
}

// String returns a description such as "rank 1 (pid 4711): exit status 3".
func (f Failure) String() string {
	how := fmt.Sprintf("exit status %d", f.Exit)
	switch {
	case f.Signal != "":
		how = "signal: " + f.Signal
	case f.Exit == 0 && f.Late == 0:
		how += " (exited before the other ranks had finished)"
	}
	if f.Told {
		how += " (after it was asked to terminate)"
	}
	if f.Late > 0 {
		how = fmt.Sprintf("still running %v after another rank had exited successfully; %s", f.Late, how)
	}
	return fmt.Sprintf("rank %d (pid %d): %s", f.Rank, f.PID, how)
}

// Error returns the cause, if there is one, and the failures. After a restart
// it returns a line for each attempt.
func (e *Error) Error() string {
	if len(e.Earlier) == 0 {
		return "launch: " + e.describeAttempt()
	}
	var lines []string
	for n, each := range append(slices.Clone(e.Earlier), e) {
		lines = append(lines, fmt.Sprintf("attempt %d: %s", n, each.describeAttempt()))
	}
	return "launch: " + strings.Join(lines, "\n")
}

func (e *Error) describeAttempt() string {
	var text strings.Builder
	if e.Cause != nil {
		fmt.Fprintf(&text, "the ranks were terminated: %v", e.Cause)
		for _, f := range e.Failures {
			if !f.Told {
				fmt.Fprintf(&text, "; %v", f)
			}
		}
		return text.String() + e.forcedKill.String()
	}
	if len(e.Failures) > 1 {
		text.WriteString("the first to fail was ")
	}
	for i, f := range e.Failures {
		if i > 0 {
			text.WriteString("; then ")
		}
		text.WriteString(f.String())
	}
	return text.String() + e.forcedKill.String()
}

// Unwrap returns Cause.
func (e *Error) Unwrap() error { return e.Cause }

// attemptError returns an *Error that summarizes how the ranks exited, or nil if the run succeeded. exits lists all
// ranks in the order in which they exited. blamedRank is the rank reported to have failed first, or -1. cause becomes
// Error.Cause.
func attemptError(exits []Failure, blamedRank int, cause error) error {
	failures := slices.DeleteFunc(slices.Clone(exits), func(f Failure) bool { return f.Exit == 0 && f.Late == 0 })
	wasTerminated := slices.ContainsFunc(exits, func(f Failure) bool { return f.Told })
	// If all ranks exited with status 0 but the launcher had to terminate any, one of them exited too early.
	if cause == nil && len(failures) == 0 && !wasTerminated {
		return nil
	}
	isBlamed := func(f Failure) bool { return f.Rank == blamedRank }
	if i := slices.IndexFunc(exits, isBlamed); i >= 0 && cause == nil {
		failures = append([]Failure{exits[i]}, slices.DeleteFunc(failures, isBlamed)...)
	}
	return &Error{Failures: failures, Cause: cause}
}

// buildEnv returns the environment for a rank. It starts from inherited (or os.Environ, if that is nil), removes
// variables set by an enclosing launcher, applies overrides, and adds defaults for variables that are unset or empty.
func buildEnv(inherited []string, overrides, defaults map[string]string) []string {
	if inherited == nil {
		inherited = os.Environ()
	}
	env := []string{}
	defaults = maps.Clone(defaults)
	for _, variable := range inherited {
		name, value, _ := strings.Cut(variable, "=")
		if _, ok := overrides[name]; ok || strippedVariables[name] || strings.HasPrefix(name, "TORCHELASTIC_") {
			continue
		}
		if value != "" {
			delete(defaults, name)
		}
		env = append(env, variable)
	}
	for _, variables := range []map[string]string{overrides, defaults} {
		for name, value := range variables {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// strippedVariables lists environment variables that a rank must not inherit from an enclosing launcher. Variables
// starting with TORCHELASTIC_ are removed too, and Run overwrites the remaining launcher variables for every rank.
var strippedVariables = map[string]bool{
	launchVariable: true, "SHARDFEED_LISTEN_FD": true, "SHARDFEED_REPORT_FD": true,
	secretVariable: true, // only launchers need it
}

const (
	tokenVariable  = "SHARDFEED_TOKEN"
	secretVariable = "SHARDFEED_RDZV_SECRET"
	launchVariable = "SHARDFEED_LAUNCH" // marks processes for cleanup; random for each launcher and attempt
)
