package cache

import (
	"fmt"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/disk"
)

// lookahead is what the keeper knows about the steps to come.
type lookahead struct {
	future *future // nil if nobody has called Follow
	once   bool    // whether the order of Follow ends, and with it the need for a piece

	serving bool         // whether a step has got its pieces
	resting bool         // whether this epoch has found all its pieces open so far
	width   int          // the most pieces that a step has asked for
	early   []need       // what was fetched ahead, and isn't due yet
	failed  map[int]bool // pieces that only a reader tries again

	next, streak int // without an order: the piece that a scan needs next, and how often that was right
}

// follow implements shards.Table.Follow.
func (p *pieces) follow(epoch func(epoch, skip int) iter.Seq[batch.Step], account *cachedir.Account) error {
	piecesOf := func(rows []int, visit func(int)) {
		s := p.of(rows)
		defer p.sets.Put(s)
		for _, i := range s.list {
			visit(i)
		}
	}
	total, steps := p.workingSet(epoch(0, 0), piecesOf)
	if budget := account.Budget(total); total > budget && p.whole.Load() == nil && !p.cached && !p.set.meta.Counted {
		return fmt.Errorf("shards: %s takes about %s when it is decoded, the cache has room for %s, and %d steps need %s of it: use a larger cache (SHARDFEED_CACHE_SIZE, or SHARDFEED_CACHE on another disk), or the order streaming, which reads a few of the %d shards at a time (streaming:N reads N on all ranks together)",
			p.set.path, disk.FormatSize(p.set.bytes()), disk.FormatSize(max(0, budget)), steps, disk.FormatSize(total), len(p.set.meta.Units))
	}
	once := true
	for range epoch(1, 0) {
		once = false
		break
	}
	return p.call(func(k *keeper) {
		k.future.close()
		k.at.reset()
		k.future, k.once, k.resting, k.early, k.victims = newFuture(epoch, piecesOf), once, false, nil, nil
		k.eager.Store(once)
	})
}

// workingSet returns the most bytes that are needed at a time in the first steps: those of the
// pieces that were begun and aren't finished.
func (p *pieces) workingSet(epoch iter.Seq[batch.Step], piecesOf func([]int, func(int))) (most int64, steps int) {
	var begun, finished int64
	read := map[int]int{}
	count := func(i int) {
		part := &p.set.meta.Chunks[i]
		if read[i]++; read[i] == 1 {
			begun += part.Bytes
		}
		if read[i] == sum(part.Rows) {
			finished += part.Bytes
		}
	}
	for step := range epoch {
		before := finished
		for row := range slices.Chunk(step.Samples, 1) {
			piecesOf(row, count)
		}
		most = max(most, begun-before)
		if steps++; steps == atOnce {
			break
		}
	}
	return most, steps
}

// advance moves the future to the readers' position.
func (k *keeper) advance() {
	f := k.future
	at, lag, begun := k.at.get()
	if f == nil || !begun {
		return
	}
	if f.begun() && at.epoch != f.at.epoch {
		// Computing the order twice slows down small rows, and the last epoch has probably left all open.
		k.resting, k.dropped, k.victims = k.dropped == 0, 0, nil
	}
	if f.lag = lag; f.reach(at) {
		k.early, k.victims = nil, nil
	}
	k.early = slices.DeleteFunc(k.early, func(n need) bool { return n.step <= f.now })
}

// missed notes that a step has to wait for some of its pieces.
func (k *keeper) missed(needed []int) {
	k.advance()
	k.resting, k.width = false, max(k.width, len(needed))
	if last := slices.Max(needed); last == k.next || k.streak > 0 && last > k.next && last <= k.next+k.streak {
		k.next, k.streak = last+1, min(k.streak+1, k.workers+2)
	} else if !k.ready(last) {
		k.next, k.streak = last+1, 0
	}
}

// fetchAhead starts to load the pieces that are needed next. It returns false if one has no room.
//
// It takes enough pieces to keep the workers busy, or to replace all that a step reads, but at most
// half of this table's share of the budget.
func (k *keeper) fetchAhead() (enough bool) {
	f := k.future
	if !k.serving {
		return true
	} else if f == nil {
		k.scanAhead()
		return true
	} else if !f.begun() || k.resting || len(k.open) == len(k.users) {
		k.at.wakeAt(place{f.at.epoch, never})
		return true
	}
	enough = true
	for k.jobs < k.workers && len(k.early) < max(k.workers, k.width) {
		n, ok := f.missing(func(i int) bool { return k.ready(i) || k.failed[i] })
		if !ok || !k.mayFetch(len(k.early), n.piece) {
			break
		}
		if enough = k.reserve([]int{n.piece}, cachedir.Ahead, n.step); !enough {
			break
		}
		k.loading[n.piece], k.early = nil, append(k.early, n)
		k.load(n.piece)
	}
	steps := f.horizon() / 8
	if !enough {
		steps = 1
	} else if len(k.early) > 0 {
		steps = min(steps, k.early[0].step-f.now)
	}
	k.at.wakeAt(place{f.at.epoch, f.at.index + steps})
	return enough
}

// edge returns the last step that is being read, or for which a piece was fetched ahead.
func (k *keeper) edge() int {
	step := k.future.soon()
	for _, n := range k.early {
		step = max(step, n.step)
	}
	return step
}

// mayFetch reports whether piece i may be fetched ahead after n others.
func (k *keeper) mayFetch(n, i int) bool {
	bytes := 2 * int64(n+1) * k.estimate(i) * int64(1+k.active)
	return mappings.Load() <= k.maxMappings && (n == 0 || bytes <= k.account.Budget(bytes))
}

// scanAhead fetches ahead for readers that have no order, but go from piece to piece.
func (k *keeper) scanAhead() {
	k.at.wakeAt(place{0, never})
	for n := 0; n < k.streak-2 && k.next+n < len(k.users) && k.jobs < k.workers; n++ {
		if i := k.next + n; !k.ready(i) && !k.failed[i] {
			if !k.mayFetch(n, i) || !k.reserve([]int{i}, cachedir.Idle, never) {
				k.streak = 0
				return
			}
			k.loading[i] = nil
			k.load(i)
		}
	}
}
