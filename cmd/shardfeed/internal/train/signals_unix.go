//go:build unix

package train

import (
	"os"
	"syscall"
)

// schedulerSignals lists the signals that job schedulers send before terminating a job.
var schedulerSignals = []os.Signal{syscall.SIGTERM, syscall.SIGUSR1}
