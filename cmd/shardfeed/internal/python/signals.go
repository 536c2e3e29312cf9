package python

import (
	"os"
	"os/signal"
	"syscall"
)

// ignoreTerminationSignals ignores the signals that a cluster scheduler sends to every process in a job, so that
// Python can still save its state. This process exits when Python does. Go already ignores SIGUSR1 and SIGUSR2 by
// default.
func ignoreTerminationSignals() { signal.Ignore(os.Interrupt, syscall.SIGTERM, syscall.SIGHUP) }
