package disk

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// StartSync starts asynchronous writeback of n bytes of f at offset, so that a later Sync finishes sooner. Errors are
// left for Sync to report.
func StartSync(f *os.File, offset, n int64) {
	if conn, err := f.SyscallConn(); err == nil && !portable.Enabled() {
		_ = conn.Control(func(fd uintptr) { _ = unix.SyncFileRange(int(fd), offset, n, unix.SYNC_FILE_RANGE_WRITE) })
	}
}

// Reserve preallocates disk space for n bytes of f at offset. Errors are left for the subsequent write to report.
func Reserve(f *os.File, offset, n int64) {
	if conn, err := f.SyscallConn(); err == nil && !portable.Enabled() {
		_ = conn.Control(func(fd uintptr) { _ = unix.Fallocate(int(fd), unix.FALLOC_FL_KEEP_SIZE, offset, n) })
	}
}
