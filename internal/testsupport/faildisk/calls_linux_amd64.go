package faildisk

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file lists the system calls that are traced, and finds the file that each one is about.

// systemCall describes a traced call. fd and path are the positions of the arguments that identify its file, or none.
type systemCall struct {
	name     string
	fd, path int
}

const none = -1

var systemCalls = map[uint64]systemCall{
	unix.SYS_OPENAT: {"open", 0, 1}, unix.SYS_CLOSE: {"close", 0, none},
	unix.SYS_NEWFSTATAT: {"stat", 0, 1}, unix.SYS_STATX: {"stat", 0, 1}, unix.SYS_FSTAT: {"stat", 0, none},
	unix.SYS_STAT: {"stat", none, 0}, unix.SYS_LSTAT: {"stat", none, 0}, unix.SYS_READLINKAT: {"readlink", 0, 1},
	unix.SYS_READ: {"read", 0, none}, unix.SYS_PREAD64: {"read", 0, none}, unix.SYS_GETDENTS64: {"list", 0, none},
	unix.SYS_WRITE: {"write", 0, none}, unix.SYS_PWRITE64: {"write", 0, none}, unix.SYS_WRITEV: {"write", 0, none},
	unix.SYS_COPY_FILE_RANGE: {"write", 2, none}, unix.SYS_SENDFILE: {"write", 0, none},
	unix.SYS_FSYNC: {"fsync", 0, none}, unix.SYS_FDATASYNC: {"fsync", 0, none},
	unix.SYS_FLOCK: {"flock", 0, none}, unix.SYS_MMAP: {"mmap", 4, none},
	unix.SYS_FTRUNCATE: {"truncate", 0, none}, unix.SYS_TRUNCATE: {"truncate", none, 0},
	unix.SYS_RENAME: {"rename", none, 0}, unix.SYS_RENAMEAT: {"rename", 0, 1}, unix.SYS_RENAMEAT2: {"rename", 0, 1},
	unix.SYS_LINK: {"link", none, 0}, unix.SYS_LINKAT: {"link", 0, 1},
	unix.SYS_UNLINK: {"unlink", none, 0}, unix.SYS_UNLINKAT: {"unlink", 0, 1}, unix.SYS_RMDIR: {"unlink", none, 0},
	unix.SYS_MKDIR: {"mkdir", none, 0}, unix.SYS_MKDIRAT: {"mkdir", 0, 1},
}

// execVariable tells a copy of the tracer to become the traced program, which is in its arguments.
const execVariable = "FAILDISK_EXEC"

func init() {
	if os.Getenv(execVariable) == "" {
		return
	}
	runtime.LockOSThread() // the filter applies to this thread, which the program then inherits
	os.Unsetenv(execVariable)
	program, err := exec.LookPath(os.Args[1])
	if err == nil {
		err = stopAtFileCalls()
	}
	if err == nil {
		err = unix.Exec(program, os.Args[1:], os.Environ())
	}
	panic(err)
}

// stopAtFileCalls installs a seccomp filter that stops the thread for its tracer at each of systemCalls. The other calls
// then run at full speed.
func stopAtFileCalls() error {
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // loads the number of the call
	for number := range systemCalls {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: uint32(number), Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_TRACE})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(program))); errno != 0 {
		return errno
	}
	return nil
}

func arguments(r *unix.PtraceRegs) [6]uint64 {
	return [6]uint64{r.Rdi, r.Rsi, r.Rdx, r.R10, r.R8, r.R9}
}

// file returns the absolute path of the file that the stopped thread passes to c, or "" if there is none.
func (c systemCall) file(thread int, args [6]uint64) string {
	name := ""
	if c.path != none {
		name = readString(thread, uintptr(args[c.path]))
	}
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	link := fmt.Sprintf("/proc/%d/cwd", thread)
	if c.fd != none && int32(args[c.fd]) != unix.AT_FDCWD {
		link = descriptorPath(thread, args[c.fd])
	}
	dir, err := os.Readlink(link)
	if err != nil {
		return ""
	}
	return filepath.Join(dir, name)
}

func descriptorPath(thread int, fd uint64) string {
	return fmt.Sprintf("/proc/%d/fd/%d", thread, int32(fd))
}

// readString returns the C string at an address of the thread. It reads two pages separately, because the second may be
// unmapped.
func readString(thread int, address uintptr) string {
	const pageSize = 4096
	text, inFirstPage := make([]byte, pageSize), pageSize-int(address%pageSize)
	from := []unix.RemoteIovec{{Base: address, Len: inFirstPage}, {Base: address + uintptr(inFirstPage), Len: pageSize - inFirstPage}}
	_, _ = unix.ProcessVMReadv(thread, []unix.Iovec{{Base: &text[0], Len: pageSize}}, from, 0) // a bad address gives ""
	name, _, _ := bytes.Cut(text, []byte{0})
	return string(name)
}
