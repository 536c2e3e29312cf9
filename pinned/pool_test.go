package pinned_test

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
)

func mustGet(t testing.TB, p *pinned.Pool, n int) []byte {
	t.Helper()
	b, err := p.Get(n)
	if err != nil || len(b) != n || cap(b) != n {
		t.Fatalf("Get(%d) = %d bytes, cap %d, %v", n, len(b), cap(b), err)
	}
	return b
}

func closeAll(t testing.TB, closers ...interface{ Close() error }) {
	t.Helper()
	for _, c := range closers {
		if err := c.Close(); err != nil {
			t.Errorf("%T.Close: %v", c, err)
		}
	}
}

func TestPoolReusesFreeSlabs(t *testing.T) {
	h := pinned.NewHost()
	p := pinned.NewPool(h, pinned.PoolConfig{})
	defer closeAll(t, p, h)
	a, b := mustGet(t, p, 1000), mustGet(t, p, 1000)
	if want := (pinned.PoolStats{Slabs: 2, InUse: 2, SlabBytes: 2048, InUseBytes: 2048}); p.Stats() != want {
		t.Errorf("Stats = %+v, want %+v", p.Stats(), want)
	}
	p.Put(a)
	c := mustGet(t, p, 1020)
	if &c[0] != &a[0] {
		t.Error("Get doesn't reuse a free slab")
	}
	p.Put(b)
	if want := (pinned.PoolStats{Slabs: 2, InUse: 1, SlabBytes: 2048, InUseBytes: 1024}); p.Stats() != want {
		t.Errorf("Stats = %+v, want %+v", p.Stats(), want)
	}
	p.Put(c)
	p.Put(mustGet(t, p, 0))
}

func TestPoolSizeClasses(t *testing.T) {
	last, sizes := 0, []int{1 << 20, 1<<20 + 1, math.MaxInt/4 + 1, math.MaxInt / 2}
	for n := range 100_000 {
		sizes = append(sizes, n)
	}
	slices.Sort(sizes)
	for _, n := range sizes {
		size := pinned.SizeClass(n)
		if size < n || size < last || size%batch.Align != 0 || pinned.SizeClass(size) != size {
			t.Fatalf("sizeClass(%d) = %d after %d", n, size, last)
		}
		if waste := size - n; waste > max(n/4, batch.Align) {
			t.Fatalf("sizeClass(%d) = %d wastes %d", n, size, waste)
		}
		last = size
	}
}

func TestPoolLimit(t *testing.T) {
	h := pinned.NewHost()
	p := pinned.NewPool(h, pinned.PoolConfig{Limit: 3000})
	defer closeAll(t, p, h)
	a, b := mustGet(t, p, 1024), mustGet(t, p, 1024)
	_, err := p.Get(1024)
	for _, want := range []string{"1024", "3000", "2048", "raise the limit"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %s in it", err, want)
		}
	}
	// At the limit, a small request is served from a larger free slab.
	c := mustGet(t, p, 700)
	p.Put(a)
	p.Put(c)
	d := mustGet(t, p, 200)
	if &d[0] != &c[0] {
		t.Error("at the limit, Get doesn't return the smallest free slab that is large enough")
	}
	p.Put(d)
	p.Put(b)
	for _, n := range []int{-1, math.MinInt, math.MaxInt, math.MaxInt / 2} {
		if _, err := p.Get(n); err == nil {
			t.Errorf("Get(%d) gives no error", n)
		}
	}
}

func TestFailedPoolGetDoesNotEvictFreeSlabs(t *testing.T) {
	h := pinned.NewHost()
	p := pinned.NewPool(h, pinned.PoolConfig{Limit: 3000})
	defer closeAll(t, p, h)
	inUse := mustGet(t, p, 1024)
	defer p.Put(inUse)
	p.Put(mustGet(t, p, 1024))

	before := p.Stats()
	if _, err := p.Get(2048); err == nil {
		t.Fatal("Get(2048) succeeded with 1024 of 3000 bytes in use")
	}
	if after := p.Stats(); after != before {
		t.Errorf("after a failed Get, Stats = %+v, want %+v", after, before)
	}
}

func TestPoolPutPanicsOnInvalidBuffer(t *testing.T) {
	h := pinned.NewHost()
	p := pinned.NewPool(h, pinned.PoolConfig{})
	defer closeAll(t, p, h)
	b := mustGet(t, p, 1000)
	for _, c := range []struct {
		name, want string
		put        func()
	}{
		{"foreign", "does not belong to this pool", func() { p.Put(make([]byte, 1000)) }},
		{"nil", "does not belong to this pool", func() { p.Put(nil) }},
		{"its second half", "does not belong to this pool", func() { p.Put(b[500:]) }},
		{"its first half", "pass the entire buffer", func() { p.Put(b[:500]) }},
		{"twice", "already free", func() { p.Put(b); p.Put(b) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			defer func() {
				if p := recover(); !strings.Contains(fmt.Sprint(p), c.want) {
					t.Errorf("Put panics with %v, want %q", p, c.want)
				}
			}()
			c.put()
		})
	}
}

func TestPoolClose(t *testing.T) {
	h := pinned.NewHost()
	p := pinned.NewPool(h, pinned.PoolConfig{})
	a, b := mustGet(t, p, 1000), mustGet(t, p, 5000)
	p.Put(a)
	err := p.Close()
	for _, want := range []string{"1 buffers (5120 bytes)", "still in use"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Close with a slab in use: %v, want %q in it", err, want)
		}
	}
	b[4999] = 1 // a slab in use stays valid
	if h.InUse() != "1 pieces of memory" {
		t.Errorf("Close left %s, want the slab in use", h.InUse())
	}
	if _, err := p.Get(1); err == nil {
		t.Error("Get after Close gives no error")
	}
	p.Put(b)
	closeAll(t, p, p, h)
	if s := p.Stats(); s != (pinned.PoolStats{}) {
		t.Errorf("Stats of an empty pool = %+v", s)
	}
}

// With Poison set, the pool overwrites released buffers with a marker byte, and Get panics if a buffer was modified
// after its release.
func TestPoolPoison(t *testing.T) {
	h := pinned.NewHost()
	p := pinned.NewPool(h, pinned.PoolConfig{Poison: true})
	var kept []batch.Column
	for b, err := range newTestSource(p, 3)(t.Context(), 0, 0, 1) {
		if err != nil {
			t.Fatal(err)
		}
		kept = append(kept, b.Column("x")) // without Retain
	}
	for k, c := range kept {
		if bytes.Count(c.Data, []byte{0xDB}) != len(c.Data) {
			t.Errorf("batch %d has no poison after its release", k)
		}
	}
	kept[2].Data[7]++
	func() {
		defer func() {
			if p := recover(); !strings.Contains(fmt.Sprint(p), "modified after Put") {
				t.Errorf("Get of a changed slab panics with %v", p)
			}
		}()
		mustGet(t, p, len(kept[2].Data))
	}()
	h.Close()
}

func TestPoolConcurrentUse(t *testing.T) {
	h := pinned.NewHost()
	p := pinned.NewPool(h, pinned.PoolConfig{Poison: true})
	defer closeAll(t, p, h)
	var all sync.WaitGroup
	for g := range 8 {
		all.Go(func() {
			for k := range 200 {
				b, err := p.Get(100*g + k)
				if err != nil {
					t.Error(err)
					return
				}
				for i := range b {
					b[i] = byte(g)
				}
				if bytes.Count(b, []byte{byte(g)}) != len(b) {
					t.Error("two goroutines have the same slab")
				}
				p.Put(b)
			}
		})
	}
	all.Wait()
}

// FuzzPool runs arbitrary sequences of Get and Put calls. It checks that buffers in use are never overwritten, that
// Stats is consistent, and that the pool stays within its limit.
func FuzzPool(f *testing.F) {
	f.Add([]byte{2, 4, 6, 1, 8, 3, 250, 250, 1, 1, 250}, 0)
	f.Add([]byte("any text at all is a program"), 5000)
	f.Fuzz(func(t *testing.T, ops []byte, limit int) {
		h := pinned.NewHost()
		p := pinned.NewPool(h, pinned.PoolConfig{Limit: max(limit, 0), Poison: true})
		out, inUse := [][]byte{}, 0
		put := func(k int) {
			b, tag := out[k], byte(len(out[k]))
			if bytes.Count(b, []byte{tag}) != len(b) {
				t.Error("a slab in use was changed")
			}
			p.Put(b)
			inUse--
			out = append(out[:k], out[k+1:]...)
		}
		for _, op := range ops[:min(len(ops), 200)] {
			if op%2 == 1 && len(out) > 0 {
				put(int(op) % len(out))
			} else if b, err := p.Get(16 * int(op)); err == nil {
				for i := range b {
					b[i] = byte(len(b))
				}
				out = append(out, b)
				inUse++
			} else if limit <= 0 {
				t.Errorf("Get without a limit: %v", err)
			}
			s := p.Stats()
			if s.InUse != inUse || s.Slabs < inUse || s.SlabBytes < s.InUseBytes || limit > 0 && s.SlabBytes > limit {
				t.Errorf("%d slabs are in use, the limit is %d, and Stats = %+v", inUse, limit, s)
			}
		}
		for len(out) > 0 {
			put(0)
		}
		if err := errors.Join(p.Close(), h.Close()); err != nil {
			t.Error(err)
		}
	})
}

func TestPoolStaysWithinLimitAsBatchesGrow(t *testing.T) {
	h := pinned.NewHost()
	p := pinned.NewPool(h, pinned.PoolConfig{Limit: 1 << 16})
	defer closeAll(t, p, h)
	for n := 1000; n <= 1<<15; n += 1000 {
		a, b := mustGet(t, p, n), mustGet(t, p, n)
		p.Put(a)
		p.Put(b)
		if p.Stats().SlabBytes > 1<<16 {
			t.Fatalf("%+v exceeds the limit", p.Stats())
		}
	}
	before := p.Stats()
	if _, err := p.Get(1 << 17); err == nil || p.Stats() != before {
		t.Errorf("a slab beyond the limit gives %v, and leaves %+v of %+v", err, p.Stats(), before)
	}
}
