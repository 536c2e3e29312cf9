package faildisk

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// tracer follows the threads of one run.
type tracer struct {
	Plan
	report    Report
	counts    map[Op]int // the number of operations so far, by name and path
	disk      *disk      // nil unless Plan.Loss is set
	threads   map[int]bool
	onReturn  map[int]func(*unix.PtraceRegs) // what to do when a thread's current call returns
	isWritten map[string]bool
	isCut     bool
}

// Run carries out a plan. The calling process must have no other children.
func Run(plan Plan) (_ Report, err error) {
	runtime.LockOSThread() // all ptrace requests must come from one thread
	t := &tracer{Plan: plan, counts: map[Op]int{}, threads: map[int]bool{}, isWritten: map[string]bool{}}
	t.onReturn = map[int]func(*unix.PtraceRegs){}
	if plan.Loss != NoLoss {
		if t.disk, err = newDisk(plan.Root, plan.Volatile); err != nil {
			return Report{}, err
		}
	}
	var streams [2]*os.File // not pipes, which would need goroutines
	for i := range streams {
		fd, err := unix.MemfdCreate("output", unix.MFD_CLOEXEC)
		if err != nil {
			return Report{}, err
		}
		streams[i] = os.NewFile(uintptr(fd), "output")
	}
	cmd := exec.Command("/proc/self/exe", plan.Command...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = plan.Root, streams[0], streams[1]
	cmd.Env, cmd.SysProcAttr = append(os.Environ(), execVariable+"=1"), &syscall.SysProcAttr{Ptrace: true}
	if err := cmd.Start(); errors.Is(err, os.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		return Report{}, ErrUnsupported
	} else if err != nil {
		return Report{}, err
	}
	if err := t.follow(cmd.Process.Pid); err != nil {
		return Report{}, err
	}
	for i, text := range []*string{&t.report.Stdout, &t.report.Stderr} {
		output, err := io.ReadAll(io.NewSectionReader(streams[i], 0, 1<<20))
		if err != nil {
			return Report{}, err
		}
		*text = string(output)
	}
	if t.disk != nil {
		err = t.disk.cutPower(plan.Loss)
	}
	return t.report, err
}

// follow handles the stops of the process and its descendants, until all have ended. It ignores the errors of ptrace
// requests, which fail only if the thread has just been killed.
func (t *tracer) follow(process int) error {
	const options = unix.PTRACE_O_TRACESECCOMP | unix.PTRACE_O_TRACESYSGOOD | unix.PTRACE_O_TRACECLONE | unix.PTRACE_O_TRACEFORK |
		unix.PTRACE_O_TRACEVFORK | unix.PTRACE_O_TRACEEXEC | unix.PTRACE_O_EXITKILL
	const callReturned = unix.SIGTRAP | 0x80
	for {
		var status unix.WaitStatus
		thread, err := unix.Wait4(-1, &status, unix.WALL, nil)
		switch {
		case err == unix.EINTR:
			continue
		case err == unix.ECHILD:
			return nil
		case err != nil:
			return err
		case !status.Stopped():
			delete(t.threads, thread)
			if thread == process && status.Signaled() {
				t.report.ExitCode = 128 + int(status.Signal())
			} else if thread == process {
				t.report.ExitCode = status.ExitStatus()
			}
			continue
		}
		isNew, signal := !t.threads[thread], 0
		t.threads[thread] = true
		switch {
		case t.isCut:
		case isNew && thread == process:
			if err := unix.PtraceSetOptions(thread, options); err != nil {
				return ErrUnsupported
			}
		case status.TrapCause() == unix.PTRACE_EVENT_SECCOMP:
			t.beginCall(thread)
		case status.StopSignal() == callReturned:
			t.endCall(thread)
		case status.TrapCause() <= 0 && status.StopSignal() != unix.SIGSTOP: // a real signal, and not a new thread
			signal = int(status.StopSignal())
		}
		t.resume(thread, signal)
	}
}

func (t *tracer) resume(thread, signal int) {
	switch {
	case t.isCut:
		for other := range t.threads {
			_ = unix.Kill(other, unix.SIGKILL)
		}
	case t.onReturn[thread] != nil:
		_ = unix.PtraceSyscall(thread, signal)
	default:
		_ = unix.PtraceCont(thread, signal)
	}
}

// beginCall records the system call at which thread has stopped, and makes it go wrong if the plan says so.
func (t *tracer) beginCall(thread int) {
	var registers unix.PtraceRegs
	if unix.PtraceGetRegs(thread, &registers) != nil {
		return
	}
	call, args := systemCalls[registers.Orig_rax], arguments(&registers)
	file := call.file(thread, args)
	if t.Rebooted && call.name == "read" && file == "/proc/sys/kernel/random/boot_id" {
		t.onReturn[thread] = func(r *unix.PtraceRegs) {
			if int64(r.Rax) >= 8 {
				_, _ = unix.PtracePokeData(thread, uintptr(args[1]), []byte("rebooted"))
			}
		}
	}
	path, isTraced := strings.CutPrefix(file, t.Root+"/")
	if file == t.Root && call.name == "fsync" {
		path, isTraced = ".", true
	}
	if !isTraced || call.name == "close" && !t.isWritten[path] { // only a written file can lose anything when it is closed
		return
	}
	t.isWritten[path] = t.isWritten[path] || call.name == "write"
	op := Op{Name: call.name, Path: withoutRandomParts(path)}
	if call.name == "open" && args[2]&unix.O_CREAT != 0 {
		op.Name = "create"
	}
	t.counts[op]++
	op.Nth = t.counts[op]
	t.report.Ops = append(t.report.Ops, op)
	switch {
	case op == t.At && t.Errno == 0:
		t.report.Reached, t.isCut = true, true
	case op == t.At:
		t.report.Reached = true
		t.onReturn[thread] = func(r *unix.PtraceRegs) { r.Rax = uint64(-int64(t.Errno)) }
		if call.name != "close" { // which releases the descriptor even if it fails
			registers.Orig_rax = ^uint64(0) // skips the call
			_ = unix.PtraceSetRegs(thread, &registers)
		}
	case call.name == "fsync" && t.disk != nil:
		t.disk.sync(descriptorPath(thread, args[0]))
	}
}

func (t *tracer) endCall(thread int) {
	var registers unix.PtraceRegs
	if change := t.onReturn[thread]; change != nil && unix.PtraceGetRegs(thread, &registers) == nil {
		change(&registers)
		_ = unix.PtraceSetRegs(thread, &registers)
	}
	delete(t.onReturn, thread)
}
