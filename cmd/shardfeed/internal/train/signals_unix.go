//go:build unix

package train

import (
	"os"
	"syscall"
)

// schedulerSignals are those with which schedulers announce that they will end a
// job.
var schedulerSignals = []os.Signal{syscall.SIGTERM, syscall.SIGUSR1}
