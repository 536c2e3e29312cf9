package pinned

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"sync"
	"unsafe"

	"github.com/shardfeed/shardfeed/batch"
)

// Pool allocates slabs (batch buffers) of page-locked host memory and reuses them, because
// locking memory is slow. It frees them in Close, or to make space for larger ones. Without a
// limit, it keeps at most about twice the memory that was ever in use at once. Its methods may be
// called from several goroutines.
type Pool struct {
	dev Device
	cfg PoolConfig

	mu     sync.Mutex
	closed bool
	slabs  map[*byte]*slab // all slabs, by their first byte
	free   map[int][]*slab // free slabs, by size
	stats  PoolStats
	peak   int // the highest stats.InUseBytes so far

	pendingBytes int       // total size of the slabs that are being allocated or freed while mu is unlocked
	pendingDone  sync.Cond // signaled when pendingBytes decreases
}

// PoolConfig configures a Pool. The zero PoolConfig suits most programs.
type PoolConfig struct {
	// Limit is the maximum number of bytes to allocate. 0 means no limit.
	Limit int
	// Poison helps to find batches that are used after their release: Put
	// overwrites the slab with 0xDB, and Get panics if a free slab was changed.
	// It is slow.
	Poison bool
}

// PoolStats describes the memory of a Pool.
type PoolStats struct {
	Slabs, InUse          int // number of slabs, and of those in use
	SlabBytes, InUseBytes int // their sizes; a new slab is up to a quarter larger than requested
}

// slab is a piece of host memory.
type slab struct {
	mem []byte
	n   int // length passed to Get, or -1 after Put
}

// wasReturned reports whether the slab was returned with Put and has not been handed out since.
func (s *slab) wasReturned() bool { return s.n < 0 }

var _ batch.Allocator = (*Pool)(nil)

const poison = 0xDB

// NewPool returns an empty pool. The caller closes it after the last Put and
// before closing the device.
func NewPool(dev Device, cfg PoolConfig) *Pool {
	p := &Pool{dev: dev, cfg: cfg, slabs: map[*byte]*slab{}, free: map[int][]*slab{}}
	p.pendingDone.L = &p.mu
	return p
}

// Unlimited reports whether a is this pool and the pool has no limit. See batch.Batch.Unlimited.
func (p *Pool) Unlimited(a batch.Allocator) bool { return a == batch.Allocator(p) && p.cfg.Limit == 0 }

// Get returns a slab of n bytes, aligned to batch.Align and not zeroed. The
// caller returns it with Put.
//
// Get never waits for a Put, and a slow allocation does not block other calls. It tries, in order:
//
//  1. A free slab of the right size.
//  2. If the pool has no limit, a free slab of up to twice that size.
//  3. A new slab.
//  4. Any free slab that is large enough.
//  5. A new slab again, after freeing smaller ones.
//
// A pool without a limit aims to stay within twice its peak usage. If step 3 would exceed that, Get uses any
// larger free slab instead. If there is none, it frees smaller slabs before allocating.
func (p *Pool) Get(n int) ([]byte, error) {
	if n < 0 || n > math.MaxInt/2 {
		return nil, fmt.Errorf("pinned: invalid buffer size %d", n)
	}
	size := sizeClass(n)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, errors.New("pinned: the pool is closed")
	}
	s, err := p.acquire(size)
	if err != nil {
		return nil, err
	}
	wasPoisoned := p.cfg.Poison && s.wasReturned()
	if wasPoisoned && bytes.Count(s.mem, []byte{poison}) != len(s.mem) {
		panic(fmt.Sprintf("pinned: a buffer of %d bytes was modified after Put; do not use a batch after releasing it", len(s.mem)))
	}
	s.n = n
	p.stats.InUse++
	p.stats.InUseBytes += len(s.mem)
	p.peak = max(p.peak, p.stats.InUseBytes)
	return s.mem[:n:n], nil
}

// acquire returns a free or new slab of at least size bytes, as described for Get. The caller holds p.mu.
func (p *Pool) acquire(size int) (*slab, error) {
	if s := p.take(size); s != nil {
		return s, nil
	}
	if unlimited := p.cfg.Limit == 0; unlimited {
		if larger := p.nextFreeSize(size); larger > 0 {
			atMostDouble := larger/2 <= size
			if atMostDouble || p.isOversized(size) {
				return p.take(larger), nil
			}
		}
		p.freeOutgrown(size)
	}
	s, err := p.grow(size)
	if err == nil {
		return s, nil
	}

	// The limit is reached, or the device is out of memory. Try a larger free slab, then the exact size again.
	if s := p.take(p.nextFreeSize(size)); s != nil {
		return s, nil
	}
	if s := p.take(size); s != nil { // Put may have run while grow had released the lock
		return s, nil
	}
	for err != nil && p.makeRoom(size) {
		s, err = p.grow(size)
	}
	return s, err
}

// Put returns a slab to the pool. It panics if b is not exactly what Get
// returned, or if the slab is already free. After Close, call Close again to
// free the slab.
func (p *Pool) Put(b []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.slabs[unsafe.SliceData(b)]
	switch {
	case s == nil:
		panic(fmt.Sprintf("pinned: Put called on a buffer of %d bytes that does not belong to this pool", len(b)))
	case s.wasReturned():
		panic(fmt.Sprintf("pinned: Put called on a buffer of %d bytes that is already free", len(b)))
	case s.n != len(b):
		panic(fmt.Sprintf("pinned: Put called on %d bytes of a %d-byte buffer; pass the entire buffer", len(b), s.n))
	}
	if p.cfg.Poison {
		for i := range s.mem {
			s.mem[i] = poison
		}
	}
	s.n = -1
	p.free[len(s.mem)] = append(p.free[len(s.mem)], s)
	p.stats.InUse--
	p.stats.InUseBytes -= len(s.mem)
}

// Stats returns the current statistics.
func (p *Pool) Stats() PoolStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stats
}

// Close frees all slabs. It fails if some are still in use, which means that a
// batch was not released. These stay valid; after they were returned, call
// Close again to free them.
func (p *Pool) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for p.pendingBytes > 0 {
		p.pendingDone.Wait()
	}
	var errs []error
	for size, slabs := range p.free {
		p.free[size] = slices.DeleteFunc(slabs, func(s *slab) bool {
			err := p.release(s)
			errs = append(errs, err)
			return err == nil
		})
	}
	if p.stats.InUse > 0 {
		errs = append(errs, fmt.Errorf("pinned: %d buffers (%d bytes) are still in use; release all batches before closing the pool",
			p.stats.InUse, p.stats.InUseBytes))
	}
	return errors.Join(errs...)
}

// take returns a free slab of the given size, or nil.
func (p *Pool) take(size int) *slab {
	slabs := p.free[size]
	if len(slabs) == 0 {
		return nil
	}
	p.free[size] = slabs[:len(slabs)-1]
	return slabs[len(slabs)-1]
}

// nextFreeSize returns the smallest size above size with a free slab, or 0 if there
// is none.
func (p *Pool) nextFreeSize(size int) (least int) {
	for k, slabs := range p.free {
		if k <= size || len(slabs) == 0 {
			continue
		}
		if least == 0 || k < least {
			least = k
		}
	}
	return least
}

// isOversized reports whether a new slab of this size would take the pool beyond twice its peak use.
func (p *Pool) isOversized(size int) bool {
	peak := max(p.peak, p.stats.InUseBytes+size)
	newTotal := p.stats.SlabBytes + size
	return newTotal-peak > peak // newTotal > 2*peak, without overflow
}

// freeOutgrown frees the smallest free slabs, until a new slab of this size keeps the pool within twice its peak use.
// Slabs are only ever replaced by larger ones, so batches of varying sizes soon need no more allocations.
func (p *Pool) freeOutgrown(size int) {
	for p.isOversized(size) {
		smallest := p.nextFreeSize(0)
		if smallest == 0 || smallest >= size {
			return
		}
		s := p.take(smallest)
		p.forget(s) // before freeing it, because a concurrent allocation may reuse its address
		var err error
		p.withoutLock(smallest, func() { err = p.dev.FreeHost(s.mem) })
		if err != nil { // Close tries again, and returns the error
			p.register(s)
			p.free[smallest] = append(p.free[smallest], s)
			return
		}
	}
}

// makeRoom frees the smallest free slab to make space for a new one of this size, and reports whether it did.
// It frees nothing if the new slab would exceed the limit even with all free slabs gone.
func (p *Pool) makeRoom(size int) bool {
	if p.cfg.Limit > 0 && size > p.cfg.Limit-p.stats.InUseBytes-p.pendingBytes {
		return false
	}
	s := p.take(p.nextFreeSize(0))
	if s == nil {
		return false
	}
	if p.release(s) != nil { // Close tries again, and returns the error
		p.free[len(s.mem)] = append(p.free[len(s.mem)], s)
		return false
	}
	return true
}

// release gives a slab back to the device.
func (p *Pool) release(s *slab) error {
	if err := p.dev.FreeHost(s.mem); err != nil {
		return fmt.Errorf("pinned: failed to free a buffer of %d bytes: %w", len(s.mem), err)
	}
	p.forget(s)
	return nil
}

// register counts a slab as one of the pool's.
func (p *Pool) register(s *slab) {
	p.slabs[unsafe.SliceData(s.mem)] = s
	p.stats.Slabs++
	p.stats.SlabBytes += len(s.mem)
}

// forget undoes register.
func (p *Pool) forget(s *slab) {
	delete(p.slabs, unsafe.SliceData(s.mem))
	p.stats.Slabs--
	p.stats.SlabBytes -= len(s.mem)
}

// grow allocates a slab.
func (p *Pool) grow(size int) (*slab, error) {
	if p.cfg.Limit > 0 && size > p.cfg.Limit-p.stats.SlabBytes-p.pendingBytes {
		return nil, fmt.Errorf("pinned: allocating %d bytes would exceed the pool's limit of %d bytes (%d buffers "+
			"totaling %d bytes, %d in use); raise the limit, or prefetch and retain fewer batches",
			size, p.cfg.Limit, p.stats.Slabs, p.stats.SlabBytes+p.pendingBytes, p.stats.InUse)
	}
	var mem []byte
	var err error
	p.withoutLock(size, func() { mem, err = p.dev.AllocHost(size) })
	if err != nil {
		return nil, fmt.Errorf("pinned: failed to allocate a buffer of %d bytes: %w", size, err)
	}
	s := &slab{mem: mem}
	p.register(s)
	return s, nil
}

// withoutLock releases p.mu during a slow device call for a slab of this size, so that Put is not blocked.
// During the call, the slab counts toward the limit, and Close waits.
func (p *Pool) withoutLock(size int, call func()) {
	p.pendingBytes += size
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		p.pendingBytes -= size
		p.pendingDone.Broadcast()
	}()
	call()
}

// sizeClass returns the size of the slab for n bytes. Few sizes exist, so that
// slabs can be reused, and none is more than a quarter larger than n, apart
// from alignment.
// For example, the sizes above 1,024 are 1,280, 1,536, 1,792 and 2,048: four for each doubling.
func sizeClass(n int) int {
	n = max(n, 1)
	powerOfTwo := uint(1) << bits.Len(uint(n-1)) // n, rounded up
	step := max(batch.Align, int(powerOfTwo/8))  // a quarter of the way from powerOfTwo/2 to powerOfTwo
	return (n + step - 1) / step * step
}
