// Package freeport finds free ports for tests that must choose the port of a
// server.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"
)

// The range of ports to try. It lies below the ephemeral ports used for outgoing connections.
const firstPort, portCount = 10_000, 20_000

// portCounter selects the next port to try. It starts at a random value, to avoid collisions with other test
// processes.
var portCounter atomic.Uint32

func init() {
	portCounter.Store(rand.Uint32N(portCount))
	// Package os clones the process once to check for pidfd support, without taking syscall.ForkLock, on which isFree
	// relies. FindProcess triggers that check now.
	if p, err := os.FindProcess(os.Getpid()); err == nil {
		p.Release()
	}
}

// Port returns a free port on 127.0.0.1. Successive calls return different ports.
func Port(t testing.TB) int {
	t.Helper()
	for range portCount {
		if port := firstPort + int(portCounter.Add(1)%portCount); isFree(port) {
			return port
		}
	}
	t.Fatal("no free port available")
	return 0
}

// Addr returns 127.0.0.1 with a free port.
func Addr(t testing.TB) string {
	t.Helper()
	return fmt.Sprint("127.0.0.1:", Port(t))
}
