// Package freeport finds free ports for tests that must choose the port of a
// server.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync/atomic"
	"testing"
)

// The range of ports to try. It and the range of their locks, which follows it, lie below the ephemeral ports used for
// outgoing connections.
const firstPort, portCount = 10_000, 10_000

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

// Port returns a free port on 127.0.0.1. Until the test ends, no other call returns it, even in another process.
// So a test may also use it as a port on which nothing listens.
func Port(t testing.TB) int {
	t.Helper()
	for range portCount {
		port := firstPort + int(portCounter.Add(1)%portCount)
		// A second port serves as a lock, which leaves the first free for the test. Under Wine, Go cannot listen on UDP.
		lock, err := net.Listen("tcp4", fmt.Sprint("127.0.0.1:", port+portCount))
		if err != nil {
			continue
		}
		if isFree(port) {
			t.Cleanup(func() { lock.Close() })
			return port
		}
		lock.Close()
	}
	t.Fatal("no free port available")
	return 0
}

// Addr returns 127.0.0.1 with a free port.
func Addr(t testing.TB) string {
	t.Helper()
	return fmt.Sprint("127.0.0.1:", Port(t))
}

// Listen listens on the address that Addr returns. Unlike with port 0, no other test can take the port after the
// listener has been closed.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", Addr(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}
