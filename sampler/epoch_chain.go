package sampler

import "sync/atomic"

// An epochChain presents the epochs of an order as one infinite sequence of samples. It is safe for concurrent use.
type epochChain struct {
	order  Order
	seed   uint64
	recent [8]atomic.Pointer[cachedEpoch] // recently used epochs, because samples may be requested in any order
}

// A cachedEpoch caches the sampling order of one epoch, as returned by Order.Epoch.
type cachedEpoch struct {
	epoch uint64
	at    func(pos int) int // returns the sample index at a position
}

// sample returns the k-th sample since the start of epoch 0.
func (c *epochChain) sample(k uint64) int {
	n := uint64(c.order.Len())
	epoch, pos := k/n, k%n
	entry := &c.recent[epoch%uint64(len(c.recent))]
	cached := entry.Load()
	if cached == nil || cached.epoch != epoch {
		cached = &cachedEpoch{epoch, c.order.Epoch(c.seed, int(epoch))}
		entry.Store(cached)
	}
	return cached.at(int(pos))
}
