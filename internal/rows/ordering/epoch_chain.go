package ordering

import "sync/atomic"

// An EpochChain presents the epochs of an order as one infinite sequence of samples. It is safe for concurrent use.
type EpochChain struct {
	Order  Order
	Seed   uint64
	recent [8]atomic.Pointer[cachedEpoch] // recently used epochs, because samples may be requested in any order
}

// A cachedEpoch caches the sampling order of one epoch, as returned by Order.Epoch.
type cachedEpoch struct {
	epoch uint64
	at    func(pos int) int // returns the sample index at a position
}

// Sample returns the k-th sample since the start of epoch 0.
func (c *EpochChain) Sample(k uint64) int {
	n := uint64(c.Order.Len())
	epoch, pos := k/n, k%n
	entry := &c.recent[epoch%uint64(len(c.recent))]
	cached := entry.Load()
	if cached == nil || cached.epoch != epoch {
		cached = &cachedEpoch{epoch, c.Order.Epoch(c.Seed, int(epoch))}
		entry.Store(cached)
	}
	return cached.at(int(pos))
}
