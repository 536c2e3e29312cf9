//go:build !unix

package train

import (
	"os"
	"syscall"
)

var schedulerSignals = []os.Signal{syscall.SIGTERM}
