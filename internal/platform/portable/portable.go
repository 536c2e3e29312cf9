// Package portable lets Linux run the code that other Unix systems run, such as macOS.
//
// Some calls exist only on Linux: memfd_create, pidfd_open, inotify, locks that belong to an open file, and
// most kinds of madvise. Each use of one has a fallback for the other systems. With SHARDFEED_PORTABLE=1,
// Linux takes those fallbacks too, so that they can be tested there. Python's twin is shardfeed/_base/system.py.
package portable

import (
	"os"
	"runtime"
)

// Variable is the environment variable that chooses the fallbacks on Linux, if it is 1.
const Variable = "SHARDFEED_PORTABLE"

// Chosen reports whether to do without the calls that only Linux has.
func Chosen() bool { return runtime.GOOS != "linux" || os.Getenv(Variable) == "1" }
