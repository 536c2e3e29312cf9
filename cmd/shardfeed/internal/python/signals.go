package python

import (
	"os"
	"os/signal"
	"syscall"
)

// leaveSignalsToPython ignores the signals that a scheduler sends to each process of a job. Python
// may want to save its state first, and this process ends with it. Go ignores SIGUSR1 and SIGUSR2
// anyway.
func leaveSignalsToPython() { signal.Ignore(os.Interrupt, syscall.SIGTERM, syscall.SIGHUP) }
