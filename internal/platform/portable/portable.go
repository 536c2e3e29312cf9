// Package portable lets Linux run the fallback code for other Unix systems, such as macOS.
//
// Some calls exist only on Linux: memfd_create, pidfd_open, inotify, open file description locks, and most kinds of
// madvise. Every use of them has a fallback for other systems. With SHARDFEED_PORTABLE=1, Linux uses the fallbacks
// too, so that they can be tested there. The Python counterpart is shardfeed/_base/system.py.
package portable

import (
	"os"
	"runtime"
)

// Variable is the environment variable that, when set to 1, enables the fallbacks on Linux.
const Variable = "SHARDFEED_PORTABLE"

// Enabled reports whether to use the portable fallbacks instead of Linux-specific system calls.
func Enabled() bool { return runtime.GOOS != "linux" || os.Getenv(Variable) == "1" }
