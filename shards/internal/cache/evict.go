package cache

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// eviction is what the keeper knows about room.
type eviction struct {
	victims []need // open pieces, those first that are needed last
	dropped int    // how often a piece was closed in this epoch
	over    bool   // whether the cache may exceed the budget
	active  int    // other tables that take room

	tight   time.Time // when this table or another last lacked room
	starved time.Time // when this one last did for long
	waiting time.Time // since when a reader waits for room, or zero
	stalled time.Time // since when nobody has decoded anything meanwhile
	gaveUp  bool      // whether the last wait was in vain

	wholeBytes  int64 // of pieces.whole, if Open has found it in the cache
	maxMappings int64
}

// A reader waits this long for room, and then exceeds the budget: the process that has the room may
// be stopped. It waits longer if that seems to be downloading.
const patience, longPatience = 10 * time.Second, 5 * time.Minute

// mappings counts the memory mappings of the open pieces of all tables.
var mappings atomic.Int64

// mappingsOf counts the shards of a piece, the files that they refer to, and its pin.
func mappingsOf(t *mapped.Table) int64 {
	n := int64(len(t.Rows()))
	if t.Bytes() > t.ShardBytes() {
		n *= 2
	}
	return n + 1
}

// roomNow tries to find room for the absent pieces of a reader that needs n pieces. The longer the
// reader waits, the more all tables give up.
func (k *keeper) roomNow(absent []int, n int) bool {
	now := time.Now()
	if k.waiting.IsZero() {
		k.waiting, k.stalled = now, now
	}
	grace := 3 * slowTick // for the others to notice
	if now.Sub(k.starved) < time.Second {
		grace = 2 * quickTick
	}
	others, waited := k.account.Demand(), now.Sub(k.waiting)
	if others.Loading {
		k.stalled = now
	}
	urgency, keep := cachedir.Waiting, k.future.soon()
	if others.Active == 0 || waited > grace {
		urgency, keep = cachedir.Starved, -1
	}
	if k.reserve(absent, urgency, keep) {
		k.waiting, k.gaveUp = time.Time{}, false
		return true
	}
	if urgency != cachedir.Starved {
		return false
	}
	k.starved = now
	k.gaveUp = k.gaveUp || now.Sub(k.stalled) > patience || waited > longPatience
	hopeless := others.Active == 0 && len(k.open)+len(absent) == n
	if k.jobs > 0 || len(k.queue) > 0 || !hopeless && !k.gaveUp {
		return false
	}
	k.account.Recount() // a table that was just closed may have left chunks
	if !k.reserve(absent, urgency, keep) {
		if !k.gaveUp && k.account.Demand().Active > 0 {
			return false
		}
		k.warnSmall("the cache exceeds its budget, since it has no room for the shards of one batch")
		k.reserve(absent, cachedir.Forced, never)
	}
	k.waiting = time.Time{}
	return true
}

func (k *keeper) warnSmall(what string) {
	k.set.warn([]string{fmt.Sprintf("%s: %s: use a larger cache (SHARDFEED_CACHE_SIZE, or SHARDFEED_CACHE on another disk), smaller shards, or the order streaming (streaming:N reads N shards at a time on all ranks together)", k.set.path, what)})
}

// reserve takes room for some pieces. For that, it evicts those that aren't needed up to step keep.
func (k *keeper) reserve(lengths []int, urgency cachedir.Urgency, keep int) bool {
	claims := make([]cachedir.Claim, len(lengths))
	for n, i := range lengths {
		claims[n] = cachedir.Claim{Dir: k.set.chunkDir(i), Bytes: k.estimate(i)}
	}
	for {
		lacking := k.account.Reserve(claims, urgency)
		if lacking == 0 {
			return true
		}
		if k.tight = time.Now(); !k.give(lacking, keep) {
			return false
		}
	}
}

// yield evicts pieces if another table lacks room. It also leaves the others some mappings.
func (k *keeper) yield() {
	k.limitMappings(k.maxMappings-k.maxMappings/8, k.edge())
	for {
		d, keep := k.account.Demand(), k.future.soon()
		k.active = d.Active
		switch d.Urgency {
		case cachedir.Idle:
			return
		case cachedir.Ahead:
			keep = k.edge()
		case cachedir.Starved:
			keep = -1
		}
		if k.tight = time.Now(); k.whole.Load() != nil {
			if d.Urgency == cachedir.Ahead { // its readers don't say where they are
				return
			}
			k.closeWhole()
		}
		if !k.give(d.Bytes, keep) {
			return
		}
	}
}

// trim evicts pieces if they were larger than expected, and closes some if too many are mapped.
func (k *keeper) trim() {
	if k.over {
		k.over = !k.reserve(nil, cachedir.Ahead, k.future.soon()) && k.busy()
	}
	k.limitMappings(k.maxMappings, -1)
}

// limitMappings closes pieces that aren't needed up to step keep, until all tables have few enough
// mappings. The pieces stay in the cache.
func (k *keeper) limitMappings(most int64, keep int) {
	if mappings.Load() <= most {
		return
	}
	for i := range k.unneeded(keep) {
		if k.drop(i, false); mappings.Load() <= most {
			return
		}
	}
}

// busy reports whether a piece is being read.
func (k *keeper) busy() bool {
	for i := range k.open {
		if k.users[i].Load() != isOpen {
			return true
		}
	}
	return false
}

// released evicts what a reader no longer needs, if it isn't meant to stay.
func (k *keeper) released(lengths []int) {
	k.advance()
	for _, i := range lengths {
		if x := k.open[i]; k.once && x != nil && x.own && k.future.done(i) {
			k.drop(i, true)
		}
	}
	if k.waiting.IsZero() { // or else it would lose its turn
		k.trim()
	}
}

// give evicts pieces that aren't needed up to step keep, until they add up to some bytes. It
// returns false if there is none.
func (k *keeper) give(bytes int64, keep int) (some bool) {
	for i := range k.unneeded(keep) {
		if size := k.open[i].bytes; k.drop(i, true) {
			if some, bytes = true, bytes-size; bytes <= 0 {
				break
			}
		}
	}
	return some
}

// unneeded yields open pieces that aren't needed up to step keep, those first that are needed last.
// Without an order, the oldest come first. One sort serves for an eighth of the pieces.
func (k *keeper) unneeded(keep int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for len(k.victims) > 0 {
			v := k.victims[0]
			k.victims = k.victims[1:]
			if use := k.future.use(v.piece); k.open[v.piece] != nil && use >= v.step && use > max(keep, k.future.soon()) && !yield(v.piece) {
				return
			}
		}
		all := slices.Collect(maps.Keys(k.open))
		if k.future.begun() {
			k.future.rank(all)
		} else {
			slices.SortFunc(all, func(i, j int) int { return cmp.Compare(k.open[i].order, k.open[j].order) })
		}
		for _, i := range all[:len(all)/8] {
			k.victims = append(k.victims, need{i, k.future.use(i)})
		}
		for _, i := range all {
			if k.future.use(i) <= keep || !yield(i) {
				return
			}
		}
	}
}

// drop closes a piece, unless it is being read. If remove is set, it also removes it from the cache,
// unless another table has it open.
func (k *keeper) drop(i int, remove bool) bool {
	if !k.users[i].CompareAndSwap(isOpen, 0) {
		return false
	}
	k.closeWhole()
	bytes := k.open[i].bytes
	_ = k.unmap(i) // nothing was written
	k.parts.All[i].Table = nil
	k.account.Release(k.set.chunkDir(i), bytes, remove)
	k.dropped, k.resting = k.dropped+1, false
	k.early = slices.DeleteFunc(k.early, func(n need) bool { return n.piece == i })
	k.future.lose(i)
	if remove && (k.future.reading(i) || k.future.begun() && k.dropped > 3*len(k.users)) {
		k.warnSmall("reading is slow, since the cache has no room for the shards that this machine reads at the same time")
	}
	return true
}

func (k *keeper) unmap(i int) error {
	t := k.parts.All[i].Table
	defer k.open[i].unpin()
	delete(k.open, i)
	k.bytes -= t.Bytes()
	mappings.Add(-mappingsOf(t))
	return t.Close()
}

// closeWhole makes readers use single pieces.
func (k *keeper) closeWhole() {
	t, bytes := k.whole.Swap(nil), k.wholeBytes
	if k.wholeBytes = 0; t == nil {
		return
	}
	k.start(func() func() {
		if t.Close(); bytes > 0 { // Close waits for readers
			k.account.KeepWhole(0)
			k.account.Recount() // so that others find the chunks
			k.account.Hold(-bytes)
		}
		return func() {}
	})
}
