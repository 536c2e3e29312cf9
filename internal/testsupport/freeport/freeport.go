// Package freeport finds free ports for tests that must choose the port of a
// server.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
)

// Systems take the ports of outgoing connections from a higher range.
const first, count = 10_000, 20_000

// Each process starts at a random port, to avoid those of other tests.
var last atomic.Uint32

func init() {
	last.Store(rand.Uint32N(count))
	// Package os once clones this process to check for pidfds, without taking
	// the lock on which Port relies. FindProcess makes it do so now.
	if p, err := os.FindProcess(os.Getpid()); err == nil {
		p.Release()
	}
}

// Port returns a free port on 127.0.0.1. Each call in a process returns another
// one.
func Port(t testing.TB) int {
	t.Helper()
	// The lock prevents new processes, which would inherit the listener and keep
	// the port in use for a moment.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	for range count {
		port := first + int(last.Add(1)%count)
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			l.Close()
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
