package pinned_test

import (
	"errors"
	"testing"

	"github.com/shardfeed/shardfeed/pinned"
)

// allocHookDevice is a Device that calls onLargeAlloc before each host allocation of more than 4096 bytes.
type allocHookDevice struct {
	pinned.Device
	onLargeAlloc func()
}

func (d *allocHookDevice) AllocHost(n int) ([]byte, error) {
	if n > 4096 {
		d.onLargeAlloc()
	}
	return d.Device.AllocHost(n)
}

func TestPoolLimitCountsInFlightAllocations(t *testing.T) {
	device := &allocHookDevice{Device: pinned.NewHost()}
	defer device.Close()
	pool := pinned.NewPool(device, pinned.PoolConfig{Limit: 10_000})
	defer pool.Close()
	first, _ := pool.Get(64)
	device.onLargeAlloc = func() {
		pool.Put(first)
		if _, err := pool.Get(4096); err == nil {
			t.Error("two allocations have passed the limit")
		}
	}
	large, err := pool.Get(8192)
	if err != nil {
		t.Fatal(err)
	}
	pool.Put(large)
}

func TestUnlimitedPoolReusesSlabsUpToTwiceAsLarge(t *testing.T) {
	for _, c := range []struct{ limit, size, slabs int }{{0, 4096, 1}, {0, 3500, 2}, {1 << 20, 4096, 2}} {
		host := pinned.NewHost()
		defer host.Close()
		pool := pinned.NewPool(host, pinned.PoolConfig{Limit: c.limit})
		defer pool.Close()
		for _, size := range []int{8192, c.size} {
			slab, _ := pool.Get(size)
			pool.Put(slab)
		}
		if got := pool.Stats().Slabs; got != c.slabs {
			t.Errorf("%+v: %d slabs", c, got)
		}
	}
}

// allocCountingDevice is a Device that counts calls to AllocHost. Its optional beforeFree hook can make FreeHost
// fail.
type allocCountingDevice struct {
	pinned.Device
	count      int
	beforeFree func() error
}

func (d *allocCountingDevice) AllocHost(n int) ([]byte, error) {
	d.count++
	return d.Device.AllocHost(n)
}

func (d *allocCountingDevice) FreeHost(b []byte) error {
	if d.beforeFree != nil {
		if err := d.beforeFree(); err != nil {
			return err
		}
	}
	return d.Device.FreeHost(b)
}

func TestUnlimitedPoolReachesBoundedSteadyState(t *testing.T) {
	for name, sizeAt := range map[string]func(step int) int{
		"growing":   func(step int) int { return (step + 1) << 8 },
		"shrinking": func(step int) int { return (1000 - step) << 8 },
		"mixed":     func(step int) int { return 100 << (step * step % 101 % 12) },
	} {
		device := &allocCountingDevice{Device: pinned.NewHost()}
		pool := pinned.NewPool(device, pinned.PoolConfig{})
		peak := 0
		for range 4 {
			device.count = 0
			var ahead [][]byte
			for step := range 1000 {
				ahead = append(ahead, mustGet(t, pool, sizeAt(step)))
				peak = max(peak, pool.Stats().InUseBytes)
				if locked := pool.Stats().SlabBytes; locked > 2*peak {
					t.Fatalf("%s: %d bytes are locked, and at most %d were in use", name, locked, peak)
				}
				if len(ahead) == 8 {
					pool.Put(ahead[0])
					ahead = ahead[1:]
				}
			}
			for _, slab := range ahead {
				pool.Put(slab)
			}
		}
		if device.count > 0 {
			t.Errorf("%s: the fourth epoch has allocated %d slabs, want 0", name, device.count)
		}
		closeAll(t, pool, device)
	}
}

func TestPoolKeepsSlabIfFreeHostFails(t *testing.T) {
	device := &allocCountingDevice{Device: pinned.NewHost()}
	pool := pinned.NewPool(device, pinned.PoolConfig{})
	attempts := 0
	device.beforeFree = func() error {
		attempts++
		pool.Stats() // would block if the pool were locked
		return errors.New("busy")
	}
	for _, size := range []int{4096, 5120, 6144} {
		pool.Put(mustGet(t, pool, size))
	}
	if want := (pinned.PoolStats{Slabs: 3, SlabBytes: 15360}); pool.Stats() != want || attempts != 1 {
		t.Errorf("got %+v after %d attempts to free a slab, want %+v after 1", pool.Stats(), attempts, want)
	}
	device.beforeFree = nil
	closeAll(t, pool, device)
}
