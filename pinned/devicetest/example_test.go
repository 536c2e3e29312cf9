package devicetest_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/devicetest"
)

// host adds the methods of devicetest.Device to the device under test.
type host struct{ *pinned.Host }

func (h host) Compute(dst, src pinned.Mem, busy time.Duration) error {
	h.Queue(func() {
		time.Sleep(busy)
		copy(dst.Bytes, src.Bytes)
	})
	return nil
}

// Stall delays the copy stream by making it wait for a sleep on the compute stream. The suite can detect more bugs if
// a device pauses only its copy stream.
func (h host) Stall(busy time.Duration) error {
	h.Queue(func() { time.Sleep(busy) })
	return h.DelayCopies()
}

func (h host) Read(m pinned.Mem) ([]byte, error) {
	err := h.Sync()
	return bytes.Clone(m.Bytes), err
}

// To test a device, embed it in a type with a few more methods and run the suite.
func Example() {
	_ = func(t *testing.T) { // func TestDevice(t *testing.T)
		devicetest.Suite{
			New:  func(*testing.T) devicetest.Device { return host{pinned.NewHost()} },
			Wrap: synctest.Test, // because the methods above sleep
		}.Run(t)
	}
}
