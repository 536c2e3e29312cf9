package pinned_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/pinned"
)

// hookedAllocation calls during while it allocates a large slab.
type hookedAllocation struct {
	pinned.Device
	during func()
}

func (d *hookedAllocation) AllocHost(n int) ([]byte, error) {
	if n > 4096 {
		d.during()
	}
	return d.Device.AllocHost(n)
}

func TestThePoolWorksAndKeepsItsLimitDuringAnAllocation(t *testing.T) {
	device := &hookedAllocation{Device: pinned.NewHost()}
	defer device.Close()
	pool := pinned.NewPool(device, pinned.PoolConfig{Limit: 10_000})
	defer pool.Close()
	first, _ := pool.Get(64)
	device.during = func() {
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

func TestOnlyAPoolWithoutALimitPrefersASlabOfTwiceTheSize(t *testing.T) {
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
