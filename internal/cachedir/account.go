package cachedir

import (
	"hash/fnv"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// Account takes room from the budget that all tables and processes of a cache share. While it is
// open, its entry isn't evicted as a whole. Several goroutines may use it at once.
//
// An account that finds no room evicts what nobody has open. If that isn't enough, the others
// learn of it from Demand, and evict chunks of their own: only they know which ones they need last.
type Account struct {
	root string

	mu         mutex
	ledger     ledger
	claims     map[string]int64 // reserved bytes by directory; 0 if the chunk needs no room
	candidates candidates
}

// mutex may be held during a sleep. Waiting for a sync.Mutex would stop the clock of
// testing/synctest, so that the sleep never ends.
type mutex chan struct{}

func (m mutex) Lock()   { m <- struct{}{} }
func (m mutex) Unlock() { <-m }

// Claim is a chunk or a file that is about to be opened or written, with an estimate of its size.
type Claim struct {
	Dir   string
	Bytes int64
}

// Urgency says how much an account needs room.
type Urgency int8

// The urgencies, and what other accounts should evict for them.
const (
	Idle    Urgency = iota // nothing
	Ahead                  // chunks that they would not prefetch yet
	Waiting                // also prefetched chunks, since a reader waits
	Starved                // all chunks that aren't being read
	Forced                 // nothing: the account exceeds the budget
)

// OpenAccount returns an account for the entry in a directory. limit is shards.Options.CacheSize.
// The caller closes it.
func OpenAccount(entry string, limit int64) (*Account, error) {
	limit, err := Limit(limit)
	if err != nil {
		return nil, err
	}
	a := &Account{root: filepath.Dir(entry), mu: make(mutex, 1), claims: map[string]int64{}}
	_ = Create(a.root) // decoding reports the error
	a.ledger = ledger{name: filepath.Join(a.root, ledgerName), own: slot{Entry: a.key(entry), Limit: limit}}
	a.Recount()
	return a, nil
}

// Close releases all that the account has reserved. It may be called twice.
func (a *Account) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ledger.close()
}

func (a *Account) update(f func(*ledger)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ledger.update(func() { f(&a.ledger) })
}

// key returns a number for a directory in the cache. It is larger than any slot number.
func (a *Account) key(dir string) int64 {
	rel, _ := filepath.Rel(a.root, dir) // processes may have other paths to the cache
	hash := fnv.New64a()
	hash.Write([]byte(rel))
	return int64(hash.Sum64()>>3 | 1<<61)
}

// room returns how many bytes can be reserved under a limit. It may be negative.
func (a *Account) room(limit int64) int64 {
	free, size := DiskFree(a.root)
	room := free - size/10
	if limit != 0 {
		room = min(limit-a.ledger.Used, free-min(limit/10, size/100))
	}
	for _, s := range a.ledger.others {
		room -= s.Reserved
	}
	return room - a.ledger.own.Reserved
}

// Budget returns how many bytes the cache may have. To save time, it may return less, but only if
// that is at least enough.
func (a *Account) Budget(enough int64) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if limit := a.ledger.own.Limit; limit != 0 {
		return limit
	}
	free, size := DiskFree(a.root)
	budget := free - size/10
	if budget < enough && !a.ledger.Counted {
		a.count()
	}
	if a.ledger.Counted && size > 0 {
		budget += a.ledger.Used
	}
	return budget
}

// Reserve takes room for all claims, or for none. In the second case it returns how many bytes are
// lacking, and demands them until it succeeds or Withdraw is called. Waiting readers are served in
// turn. Without claims, it brings the cache within its budget.
//
// A chunk needs no room if it exists, or another account has claimed it. It isn't evicted until
// Settle, which the caller must call for each claim. If that other account fails to decode the
// chunk, the cache may exceed its budget by the chunk's size until it is counted again.
func (a *Account) Reserve(claims []Claim, urgency Urgency) (lacking int64) {
	return a.reserve(claims, urgency, func(Entry) bool { return true })
}

// reserve is like Reserve, but evicts only the entries that mayEvict accepts.
func (a *Account) reserve(claims []Claim, urgency Urgency, mayEvict func(Entry) bool) (lacking int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	l := &a.ledger
	try := func() { lacking = a.tryReserve(claims, urgency, mayEvict) }
	tried := false
	l.update(func() {
		tried = l.Counted || l.own.Limit == 0 // without a limit, the free space decides
		if tried {
			try()
		}
	})
	if tried && (lacking == 0 || l.Counted && !a.candidates.stale(urgency)) {
		return lacking
	}
	a.count()
	l.update(try)
	return lacking
}

// tryReserve is reserve with the current candidates. The caller has locked the ledger.
func (a *Account) tryReserve(claims []Claim, urgency Urgency, mayEvict func(Entry) bool) (lacking int64) {
	l := &a.ledger
	costs := make(map[string]int64, len(claims))
	var need int64
	for _, c := range claims {
		costs[c.Dir] = 0
		if _, err := os.Lstat(pinFile(c.Dir)); err != nil && !l.locked(a.key(c.Dir)) {
			costs[c.Dir] = max(1, c.Bytes)
		}
		need += costs[c.Dir]
	}
	if urgency < Waiting {
		l.own.Since = 0
	} else if l.own.Since == 0 {
		l.own.Since = time.Now().UnixNano()
	}
	var promised int64 // to readers that have waited longer
	for _, s := range l.others {
		if s.before(l.own) {
			promised += s.Want
		}
	}
	for urgency != Forced && (need > 0 || len(claims) == 0) {
		lacking = need + promised - a.room(l.own.Limit)
		if lacking <= 0 {
			break
		}
		evicted := a.evictEntry(mayEvict) || urgency != Idle && a.evictChunk(costs)
		if !evicted {
			l.own.Want, l.own.Urgency = need, urgency
			return lacking
		}
	}
	for dir, cost := range costs {
		a.claims[dir] += cost
		l.setLock(a.key(dir), shared)
	}
	l.own.Reserved += need
	l.own.withdraw()
	return 0
}

// Withdraw ends the demand of a failed Reserve.
func (a *Account) Withdraw() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ledger.own.Urgency != Idle {
		a.ledger.update(a.ledger.own.withdraw)
	}
}

// Settle ends the claim on a chunk, which has this size now. held says that the caller has pinned
// the chunk, and will call Release. Settle reports whether this account has reserved the chunk's
// room, and whether the cache exceeds the budget.
func (a *Account) Settle(dir string, bytes int64, held bool) (paid, over bool) {
	a.update(func(l *ledger) {
		reserved := a.claims[dir]
		delete(a.claims, dir)
		l.own.Reserved -= reserved
		l.setLock(a.key(dir), unlocked)
		if held {
			l.own.Held += bytes
		}
		paid = reserved > 0
		if paid {
			l.Used += bytes
			l.Added += bytes
			over = a.room(l.own.Limit) < 0
		}
	})
	return paid, over
}

// Release says that the caller no longer holds a chunk. If remove is set, it removes the chunk,
// unless others use it.
func (a *Account) Release(dir string, bytes int64, remove bool) {
	a.update(func(l *ledger) {
		l.own.Held -= bytes
		if remove {
			a.removeChunk(l.own.Entry, dir)
		}
	})
}

// Try reserves room for a chunk that nobody needs yet. It evicts only entries that aren't open.
// Call settle after decoding: it removes the chunk again if it turns out too large.
func (a *Account) Try(dir string, estimate int64) (settle func(), ok bool) {
	if a.Reserve([]Claim{{dir, estimate}}, Idle) > 0 {
		return nil, false
	}
	return func() {
		if _, over := a.Settle(dir, ChunkSize(dir), false); over && a.Reserve(nil, Idle) > 0 {
			a.Release(dir, 0, true)
		}
	}, true
}

// Take reserves room for something that is stored even if it doesn't fit. It evicts only entries
// that aren't open, and returns by how many bytes it exceeds the budget.
func (a *Account) Take(claim Claim) (excess int64) {
	excess = a.Reserve([]Claim{claim}, Idle)
	if excess > 0 {
		a.Reserve([]Claim{claim}, Forced)
	}
	return excess
}

// KeepWhole protects all chunks of the entry, which have this size, until it is called with 0. It
// returns the size of all entries that are protected.
func (a *Account) KeepWhole(bytes int64) (all int64) {
	all = bytes
	a.update(func(l *ledger) {
		l.own.Whole = bytes
		seen := []int64{l.own.Entry}
		for _, s := range l.others {
			if s.Whole > 0 && !slices.Contains(seen, s.Entry) {
				seen = append(seen, s.Entry)
				all += s.Whole
			}
		}
	})
	return all
}

// Hold adds to the bytes that the account gives up on demand. Settle and Release do so for chunks.
func (a *Account) Hold(bytes int64) { a.update(func(l *ledger) { l.own.Held += bytes }) }

// Recount says that the cache has changed without Reserve, so that it must be counted again.
func (a *Account) Recount() { a.update(func(l *ledger) { l.Counted = false }) }

// Demand describes the other accounts.
type Demand struct {
	Bytes   int64 // that the most urgent one lacks
	Urgency Urgency
	Active  int  // how many hold room, or wait for it before this account
	Loading bool // whether any has reserved room
}

// Demand returns what the others need. It doesn't lock the ledger, so it is cheap to call often.
func (a *Account) Demand() (d Demand) {
	a.mu.Lock()
	defer a.mu.Unlock()
	l := &a.ledger
	if l.file != nil {
		l.read()
	}
	for _, s := range l.others {
		if s.Held > 0 || s.Reserved > 0 || s.before(l.own) {
			d.Active++
		}
		d.Loading = d.Loading || s.Reserved > 0
		if s.Urgency > d.Urgency && !l.own.before(s) {
			if lacking := s.Want - a.room(s.Limit); lacking > 0 {
				d.Bytes, d.Urgency = lacking, s.Urgency
			}
		}
	}
	return d
}
