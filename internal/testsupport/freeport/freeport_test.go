package freeport

import (
	"net"
	"os/exec"
	"sync"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// The address returned by Addr can be bound even while other goroutines are starting subprocesses.
func TestPortIsFreeDuringConcurrentForks(t *testing.T) {
	program, err := exec.LookPath("true")
	if err != nil {
		t.Skip(err)
	}
	var starting sync.WaitGroup
	done := make(chan struct{})
	for range 2 {
		starting.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
					exec.Command(program).Run()
				}
			}
		})
	}
	for range 1000 {
		l, err := net.Listen("tcp", Addr(t))
		if err != nil {
			t.Error(err)
			break
		}
		l.Close()
	}
	close(done)
	starting.Wait()
}

func TestUnusedPortStaysReserved(t *testing.T) {
	before := portCounter.Load()
	first := Port(t)
	portCounter.Store(before) // as in another process whose counter has the same value
	if second := Port(t); second == first {
		t.Errorf("Port returned %d twice", first)
	}
}
