// Package devicetest tests implementations of [pinned.Device]. Only their authors need it: fill in
// a [Suite], and call [Suite.Run]. It doesn't need access to device memory from the host.
package devicetest

import (
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/pinned"
)

// Device is a pinned.Device with the additional methods that the tests need.
type Device interface {
	pinned.Device
	// Compute queues work on the compute stream: wait for the duration busy,
	// then copy src to dst, which have the same length.
	Compute(dst, src pinned.Mem, busy time.Duration) error
	// Stall keeps the copy stream busy for a while. Later copies wait.
	Stall(busy time.Duration) error
	// Sync waits for everything queued on both streams.
	Sync() error
	// Read returns the content of device memory after everything queued.
	Read(pinned.Mem) ([]byte, error)
}

// Suite tests one kind of device.
type Suite struct {
	// New opens a device without allocated memory. The suite closes it.
	New func(t *testing.T) Device
	// Wrap, if not nil, runs each test. Set it to synctest.Test if the device simulates work with
	// time.Sleep. The tests then take no real time, and detect missing synchronization reliably.
	Wrap func(t *testing.T, test func(*testing.T))
	// Reported returns whether the device has detected missing synchronization since the
	// last call, as simulated devices can. It may be nil. Only SelfTest uses it.
	Reported func() bool
}

// stallTime is how long tests stall a stream to expose missing synchronization. It is much longer than
// the work that the host does in the meantime.
const stallTime = 100 * time.Millisecond

// Run runs all tests.
func (s Suite) Run(t *testing.T) {
	for _, test := range []struct {
		name string
		run  func(*fixture)
	}{
		{"memory", testMemory},
		{"copy", testCopies},
		{"wait with context", testWaitContext},
		{"delay compute", testDelayCompute},
		{"delay copies", testDelayCopies},
		{"streams that wait for each other", testAlternatingStreams},
		{"many copies at once", testManyCopies},
		{"concurrent use", testConcurrent},
		{"misuse", testMisuse},
		{"after close", testAfterClose},
		{"leaks", testLeaks},
		{"feeder", testFeeder},
	} {
		s.run(t, test.name, test.run)
	}
}

// SelfTest checks that Run can find faults in this kind of device. It runs a
// Feeder on a device that ignores DelayCompute, DelayCopies or Wait, and fails
// if the batches are still correct and Reported returns false. With -race, each of
// these faults is a data race if the race detector watches the device's memory.
func (s Suite) SelfTest(t *testing.T) {
	for _, ignore := range []string{"DelayCompute", "DelayCopies", "Wait"} {
		s.run(t, ignore, func(fx *fixture) {
			// Slow down the stream that the ignored call would have waited for.
			c := feederCase{steps: 8, slowCopies: true}
			if ignore == "DelayCopies" {
				c = feederCase{steps: 8, slowCompute: true}
			}
			corrupted := fx.runFeeder(faultyDevice{Device: fx.Device, ignoredMethod: ignore}, c)
			reported := s.Reported != nil && s.Reported()
			if len(corrupted) == 0 && !reported {
				fx.Errorf("the test suite failed to detect a device that ignores %s", ignore)
			}
		})
	}
}

// run runs test as a subtest, on a newly opened device.
func (s Suite) run(t *testing.T, name string, test func(*fixture)) {
	run := func(t *testing.T) {
		fx := &fixture{T: t, Device: s.New(t)}
		defer fx.tearDown()
		test(fx)
	}
	t.Run(name, func(t *testing.T) {
		if s.Wrap != nil {
			s.Wrap(t, run)
		} else {
			run(t)
		}
	})
}
