//go:build unix

package launch

import (
	"os"
	"os/signal"
	"syscall"
)

// userSignals returns a channel that receives SIGUSR1 and SIGUSR2.
func userSignals() <-chan os.Signal {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, syscall.SIGUSR1, syscall.SIGUSR2)
	return signals
}
