//go:build unix

package launch

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch/internal/process"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch/internal/relay"
)

const (
	selfExitTimeout    = time.Second           // how long the other ranks get to exit by themselves after a failure
	failureGrace       = 3 * time.Second       // default for Config.Grace after a failure
	preemptionGrace    = 30 * time.Second      // default for Config.Grace if the context is done; as in torchrun, Slurm and Kubernetes
	reportDrainTimeout = time.Second           // how long to keep reading status reports after the ranks have exited
	groupPollInterval  = 20 * time.Millisecond // how often waitForWrappedProgram checks a process group
)

// Run starts the ranks and returns once all of their processes have exited. The program must have called [Init].
//
// Each rank gets torchrun's environment variables (https://docs.pytorch.org/docs/stable/elastic/run.html), including
// RANK, WORLD_SIZE, MASTER_ADDR, MASTER_PORT and TORCHELASTIC_RESTART_COUNT. With several ranks on a machine,
// OMP_NUM_THREADS defaults to 1. For package rendezvous, Run also sets SHARDFEED_ADDR, SHARDFEED_TOKEN,
// SHARDFEED_LISTEN_FD (rank 0's listening socket) and SHARDFEED_REPORT_FD (a pipe on which ranks report joins and
// failures).
//
// If a rank fails, the other ranks get one second to print an error and exit by themselves. Then their process groups
// receive SIGTERM, followed by SIGKILL after Grace. Ranks that are waiting to connect to a rank that has already
// exited receive SIGTERM immediately.
//
// When ctx is done, the ranks receive SIGTERM or, if ctx comes from signal.NotifyContext, the signal that canceled
// it. Run doesn't handle signals itself. If it has to kill a rank at the end of the grace period, its error says so.
//
// If a rank has failed or ctx is done, the error is an *[Error]. If Run cannot start all ranks, it kills those
// already started and returns a different type of error.
func Run(ctx context.Context, cfg Config) error {
	switch {
	case cfg.Nproc < 1:
		return fmt.Errorf("launch: invalid number of ranks %d: must be at least 1", cfg.Nproc)
	case len(cfg.Args) == 0:
		return errors.New("launch: no program specified")
	case cfg.MasterPort < 0 || cfg.MasterPort > 65535:
		return fmt.Errorf("launch: invalid port %d: must be between 1 and 65535, or 0 to use a free port", cfg.MasterPort)
	}
	if err := cfg.checkNodes(); err != nil {
		return err
	}
	if err := disk.CheckOutput(cfg.LogDir); err != nil {
		return fmt.Errorf("launch: %w", err)
	}
	program, err := exec.LookPath(cfg.Args[0])
	if err != nil {
		return fmt.Errorf("launch: %w", err)
	}
	cfg.Stdout, cfg.Stderr = cmp.Or(cfg.Stdout, os.Stdout), cmp.Or(cfg.Stderr, os.Stderr)
	// On Linux, the kernel kills the ranks when the thread that started them ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	k, err := newKeeper()
	if err != nil {
		return err
	}
	defer k.stop()
	id := rand.Text()
	newSupervisor := func(attempt int) *supervisor {
		return &supervisor{
			cfg: cfg, program: program, id: id, attempt: attempt, keeper: k, running: map[int]int{}, exits: make(chan Failure, cfg.Nproc),
			blamedRank: -1, joined: map[int]bool{}, joinStuck: make(chan struct{}), preempted: ctx.Done(), killed: make(chan struct{}),
		}
	}
	if cfg.Nodes > 1 {
		return runNode(ctx, newSupervisor(0))
	}
	for earlier := []*Error(nil); ; {
		r := newSupervisor(len(earlier))
		err := r.run(ctx)
		failed, ok := errors.AsType[*Error](err)
		switch {
		case err == nil:
			return nil
		case !ok && len(earlier) == 0:
			return err
		case !ok:
			return &Error{Cause: err, Earlier: earlier}
		case failed.Cause != nil || r.attempt >= cfg.MaxRestarts:
			failed.Earlier = earlier
			return failed
		}
		earlier = append(earlier, failed)
		if cfg.Restarted != nil {
			cfg.Restarted(len(earlier), failed)
		}
	}
}

// supervisor starts and monitors the ranks on this node. Each restart uses a new supervisor.
type supervisor struct {
	cfg          Config
	program, id  string
	attempt      int // number of restarts so far
	keeper       *keeper
	cluster      *cluster     // nil on a single machine
	output       *relay.Relay // nil if the ranks write directly to Stdout and Stderr
	exits        chan Failure // receives every rank's exit status, even on success
	rankWaiters  sync.WaitGroup
	reportReader sync.WaitGroup  // tracks the readReports goroutine
	preempted    <-chan struct{} // closed once the context of Run is done
	killed       chan struct{}   // closed once the grace period has ended
	forcedKill   forcedKill      // set by wait

	mu            sync.Mutex
	running       map[int]int   // process group IDs of the running ranks, by rank
	isTerminating bool          // whether the ranks have been signaled to terminate
	blamedRank    int           // the rank reported to have failed first, or -1
	reportPipe    *os.File      // write end of the pipe for the ranks' status reports
	joined        map[int]bool  // by rank: false while waiting in rendezvous.Join, then true
	earlyExits    []int         // ranks that exited without having joined
	joinStuck     chan struct{} // closed if a rank is waiting for a rank in earlyExits
}

func (r *supervisor) run(ctx context.Context) error {
	if ctx.Err() != nil {
		return &Error{Cause: context.Cause(ctx)}
	}
	runCtx, fail := context.WithCancelCause(ctx) // also canceled if writing the ranks' output fails
	defer fail(nil)
	reports, reportPipe, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("launch: %w", err)
	}
	defer reports.Close()
	r.reportPipe = reportPipe
	r.reportReader.Go(func() { r.readReports(reports) })
	layout, err := r.prepareLayout(ctx)
	if err != nil {
		reportPipe.Close()
		r.reportReader.Wait()
		return err
	}
	defer layout.close()
	marker := launchVariable + "=" + rand.Text()
	r.keeper.beginAttempt(marker)
	err = r.openOutput(fail)
	if err == nil {
		err = r.startRanks(layout, marker)
	}
	var exits []Failure
	var cause error
	if err == nil {
		exits, cause = r.wait(runCtx)
	} else {
		r.endGracePeriod(false)
		fail(err)
	}
	r.rankWaiters.Wait()
	reportPipe.Close()
	process.KillMarked(marker)
	reports.SetReadDeadline(time.Now().Add(reportDrainTimeout)) // a surviving descendant may hold the pipe open
	outputComplete := r.output == nil || r.output.Drain(runCtx.Done())
	r.reportReader.Wait()
	if err == nil {
		err = attemptError(exits, r.blamedRank, cause)
	}
	if failed, ok := errors.AsType[*Error](err); ok {
		failed.forcedKill = r.forcedKill
	}
	if err != nil || runCtx.Err() == nil {
		return err
	}
	// The ranks succeeded, but their output may be incomplete.
	if writeFailed := ctx.Err() == nil; writeFailed || !outputComplete {
		return &Error{Cause: context.Cause(runCtx)}
	}
	return nil
}

// openOutput sets up forwarding of the ranks' output if Config.Prefix or Config.LogDir is set. onError is called if a
// later write fails.
func (r *supervisor) openOutput(onError func(error)) (err error) {
	if !r.cfg.Prefix && r.cfg.LogDir == "" {
		return nil
	}
	if r.output, err = relay.New(r.cfg.Stdout, r.cfg.Stderr, onError); err != nil {
		return fmt.Errorf("launch: %w", err)
	}
	r.output.Prefix = r.cfg.Prefix
	if r.cfg.LogDir != "" {
		r.output.Dir = filepath.Join(r.cfg.LogDir, "attempt-"+strconv.Itoa(r.attempt))
	}
	return nil
}

// nodeLayout describes which ranks run on this node and how they reach rank 0.
type nodeLayout struct {
	connectionInfo
	listener             *net.TCPListener // socket for rank 0 to inherit; nil except on node 0
	worldSize, firstRank int              // total number of ranks, and the lowest rank on this node
}

func (p *nodeLayout) close() {
	if p.listener != nil {
		p.listener.Close()
	}
}

// prepareLayout returns this node's rank range and the addresses of rank 0. Node 0 opens rank 0's listening socket
// and chooses the addresses; the other nodes receive them from node 0.
func (r *supervisor) prepareLayout(ctx context.Context) (*nodeLayout, error) {
	layout := &nodeLayout{worldSize: r.cfg.Nproc}
	if r.cluster != nil {
		layout.worldSize, layout.firstRank = r.cluster.worldSize, r.cluster.firstRank
	}
	var err error
	if r.cfg.Node == 0 {
		if layout.listener, layout.connectionInfo, err = r.cfg.listen(); err != nil {
			return nil, err
		}
		layout.ID = r.id
	}
	if r.cluster == nil {
		return layout, nil
	}
	if layout.connectionInfo, err = r.cluster.broadcastConnectionInfo(ctx, layout.connectionInfo); err != nil {
		layout.close()
		return nil, err
	}
	return layout, nil
}

// startRanks starts a process for each rank on this node. marker is a NAME=VALUE environment entry that identifies
// the processes during cleanup.
func (r *supervisor) startRanks(layout *nodeLayout, marker string) error {
	defaults := map[string]string{}
	if r.cfg.Nproc > 1 {
		defaults["OMP_NUM_THREADS"] = "1" // like torchrun; otherwise every rank uses all cores
	}
	if r.output != nil {
		defaults["PYTHONUNBUFFERED"] = "1" // like torchrun's python -u; otherwise a crash loses output
	}
	world := strconv.Itoa(layout.worldSize)
	for local := range r.cfg.Nproc {
		rank := layout.firstRank + local
		number := strconv.Itoa(rank)
		overrides := map[string]string{
			"RANK": number, "LOCAL_RANK": strconv.Itoa(local), "ROLE_RANK": number, "GROUP_RANK": strconv.Itoa(r.cfg.Node), "ROLE_NAME": "default",
			"WORLD_SIZE": world, "LOCAL_WORLD_SIZE": strconv.Itoa(r.cfg.Nproc), "ROLE_WORLD_SIZE": world, "GROUP_WORLD_SIZE": strconv.Itoa(max(r.cfg.Nodes, 1)),
			"TORCHELASTIC_RESTART_COUNT": strconv.Itoa(r.attempt), "TORCHELASTIC_MAX_RESTARTS": strconv.Itoa(r.cfg.MaxRestarts),
			"TORCHELASTIC_RUN_ID": layout.ID, "MASTER_ADDR": layout.Master, "MASTER_PORT": layout.Foreign,
			"SHARDFEED_ADDR": layout.Ours, tokenVariable: layout.Token,
		}
		cmd := &exec.Cmd{Path: r.program, Args: r.cfg.Args, Stdout: r.cfg.Stdout, Stderr: r.cfg.Stderr, SysProcAttr: process.NewGroupAttr()}
		if r.output != nil {
			pipes, err := r.output.Open(rank)
			defer pipes[0].Close()
			defer pipes[1].Close()
			if err != nil {
				return fmt.Errorf("launch: failed to redirect the output of rank %d: %w", rank, err)
			}
			cmd.Stdout, cmd.Stderr = pipes[0], pipes[1]
		}
		if rank == 0 && layout.listener != nil {
			file, err := layout.listener.File()
			if err != nil {
				return fmt.Errorf("launch: %w", err)
			}
			defer file.Close()
			cmd.ExtraFiles = []*os.File{file}
			overrides["SHARDFEED_LISTEN_FD"] = "3" // the first descriptor after standard error
		}
		overrides["SHARDFEED_REPORT_FD"] = strconv.Itoa(3 + len(cmd.ExtraFiles))
		cmd.ExtraFiles = append(cmd.ExtraFiles, r.reportPipe)
		cmd.Env = append(buildEnv(r.cfg.Env, overrides, defaults), marker)
		if err := cmd.Start(); err != nil {
			return fmt.Errorf("launch: failed to start rank %d: %w", rank, err)
		}
		r.mu.Lock()
		r.running[rank] = cmd.Process.Pid
		r.mu.Unlock()
		r.keeper.addGroup(cmd.Process.Pid)
		r.rankWaiters.Go(func() { r.waitForRank(rank, cmd) })
	}
	return nil
}

// waitForRank waits for a rank's process to exit, kills the rest of its process group, and sends its exit status to
// r.exits.
func (r *supervisor) waitForRank(rank int, cmd *exec.Cmd) {
	pid := cmd.Process.Pid
	process.WaitForExit(cmd) // except in portable mode, this does not reap the process, so its PID cannot be reused yet
	if isClosed(r.preempted) {
		r.waitForWrappedProgram(cmd)
	}
	r.mu.Lock()
	delete(r.running, rank)
	syscall.Kill(-pid, syscall.SIGKILL)
	r.keeper.removeGroup(pid)
	wasTerminated := r.isTerminating
	r.mu.Unlock()
	cmd.Wait()                                // the outcome is read from cmd.ProcessState
	fmt.Fprintln(r.reportPipe, "ended", rank) // sent through the pipe so that it follows the rank's reports
	exit := Failure{Rank: rank, PID: pid, Exit: cmd.ProcessState.ExitCode(), Told: wasTerminated}
	if exit.Exit < 0 {
		exit.Signal = "unknown" // if other code in this process has reaped it
		if state := cmd.ProcessState; state != nil {
			exit.Signal = state.Sys().(syscall.WaitStatus).Signal().String()
		}
	}
	r.exits <- exit
	process.WaitForGroup(pid)
}

// waitForWrappedProgram lets the rest of a preempted rank's process group use the grace period, if SIGTERM has killed
// the group's leader. The leader is then typically a shell script, whose child is still saving a checkpoint.
func (r *supervisor) waitForWrappedProgram(leader *exec.Cmd) {
	leader.Wait() // the group's ID cannot be reused while it has other members
	if state := leader.ProcessState; state == nil || state.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM {
		return
	}
	for process.IsGroupRunning(leader.Process.Pid) {
		select {
		case <-r.killed:
			return
		case <-time.After(groupPollInterval):
		}
	}
}

// terminate sends the signal s to the process groups of all running ranks. It also sends SIGCONT, so that suspended
// processes can handle the signal.
func (r *supervisor) terminate(s syscall.Signal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isTerminating = true
	for _, pid := range r.running {
		syscall.Kill(-pid, s)
		syscall.Kill(-pid, syscall.SIGCONT)
	}
}

// forwardSignal sends s to the running ranks, but not to their child processes, which might not handle it and would
// be killed.
func (r *supervisor) forwardSignal(s syscall.Signal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, pid := range r.running {
		syscall.Kill(pid, s)
	}
}

// runningRanks returns the ranks that have not exited yet.
func (r *supervisor) runningRanks() []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(maps.Keys(r.running))
}

// wait blocks until all ranks have exited, and returns their statuses in order of exit. It terminates the ranks if
// one of them fails, Config.Timeout expires or ctx is done.
//
// cause is the context's cause if ctx was canceled before any rank failed. A signal that cancels ctx may kill a rank
// first, so a signal also counts as the cause after a failure, unless termination had already begun.
func (r *supervisor) wait(ctx context.Context) (exits []Failure, cause error) {
	var terminate, kill, overdue <-chan time.Time
	var late []int // ranks that exceeded Config.Timeout
	failed, cancelled, signals, joinStuck := false, ctx.Done(), r.cfg.Signals, r.joinStuck
	for len(exits) < r.cfg.Nproc {
		stopSignal := syscall.SIGTERM
		select {
		case exit := <-r.exits:
			if slices.Contains(late, exit.Rank) {
				exit.Late = r.cfg.Timeout
			}
			exits = append(exits, exit)
			switch {
			case failed || kill != nil:
			case exit.Exit != 0:
				failed, terminate, overdue = true, time.After(selfExitTimeout), nil
			case r.cfg.Timeout > 0 && overdue == nil:
				overdue = time.After(r.cfg.Timeout)
			}
			continue
		case s, ok := <-signals:
			if !ok {
				signals = nil
			} else if s == os.Kill && kill != nil {
				r.endGracePeriod(true)
			} else if s, ok := s.(syscall.Signal); ok {
				r.forwardSignal(s)
			}
			continue
		case <-kill:
			r.endGracePeriod(false)
			continue
		case <-joinStuck:
			failed, joinStuck = true, nil
		case <-overdue:
			if kill == nil {
				failed, late = true, r.runningRanks()
			}
		case <-cancelled:
			cancelled = nil
			if s, ok := contextSignal(ctx); kill == nil && (ok || !failed) {
				cause, stopSignal = context.Cause(ctx), s
			}
		case <-terminate:
		}
		if kill == nil {
			r.forcedKill.grace = r.gracePeriod()
			terminate, kill = nil, time.After(r.forcedKill.grace)
			r.terminate(stopSignal)
		}
	}
	if _, ok := contextSignal(ctx); ok && failed && kill == nil {
		cause = context.Cause(ctx)
	}
	return exits, cause
}

// gracePeriod returns how long the ranks may run if they are asked to terminate now.
func (r *supervisor) gracePeriod() time.Duration {
	switch {
	case r.cfg.Grace != 0:
		return max(r.cfg.Grace, 0)
	case isClosed(r.preempted):
		return preemptionGrace
	}
	return failureGrace
}

// endGracePeriod kills the ranks that are still running, and records them in r.forcedKill.
func (r *supervisor) endGracePeriod(isCutShort bool) {
	if isClosed(r.killed) {
		return
	}
	r.forcedKill.ranks, r.forcedKill.wasCutShort = r.runningRanks(), isCutShort
	r.terminate(syscall.SIGKILL)
	close(r.killed)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// contextSignal returns the signal that caused signal.NotifyContext to cancel ctx, or SIGTERM and false if there was
// none. It matches the error text, because the context's cause exposes only the signal's name.
func contextSignal(ctx context.Context) (s syscall.Signal, ok bool) {
	for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT} {
		if fmt.Sprint(context.Cause(ctx)) == s.String()+" signal received" {
			return s, true
		}
	}
	return syscall.SIGTERM, false
}

// readReports reads status lines from the pipe until it is closed or times out, and records which ranks have joined,
// failed or exited. The lines are written by the ranks (see rendezvous.World.ReportFD) and by waitForRank.
func (r *supervisor) readReports(reports *os.File) {
	for lines := bufio.NewScanner(reports); lines.Scan(); {
		var event string
		var rank int
		if n, _ := fmt.Sscan(lines.Text(), &event, &rank); n < 2 {
			continue
		}
		r.mu.Lock()
		switch _, known := r.joined[rank]; event {
		case "failed":
			if !r.isTerminating && r.blamedRank < 0 { // keep only the first failure, and ignore failures during termination
				r.blamedRank = rank
			}
		case "join":
			if !known {
				r.joined[rank] = false
			}
		case "joined":
			r.joined[rank] = true
		case "ended":
			if !r.joined[rank] {
				r.earlyExits = append(r.earlyExits, rank)
			}
			delete(r.joined, rank)
		}
		r.detectStuckJoin()
		r.mu.Unlock()
	}
	io.Copy(io.Discard, reports) // Scan stops at an overlong line, but writers must not block
}

// detectStuckJoin closes r.joinStuck if a rank is waiting for another rank that exited without joining. The caller
// must hold r.mu.
func (r *supervisor) detectStuckJoin() {
	isAlreadyEnding := r.isTerminating || r.blamedRank >= 0
	if isAlreadyEnding || len(r.earlyExits) == 0 {
		return
	}
	for _, joined := range r.joined {
		if !joined {
			r.blamedRank = r.earlyExits[0]
			close(r.joinStuck)
			return
		}
	}
}
