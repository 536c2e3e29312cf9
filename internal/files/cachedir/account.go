package cachedir

import (
	"hash/fnv"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// Account takes room for an entry from the budget that all tables and processes of a cache share: see
// the package comment. While it is open, its entry isn't evicted as a whole. Several goroutines may use
// it at once. It costs no descriptor and no goroutine: those belong to the ledger of the process.
type Account struct {
	ledger   *ledger // its mutex guards the other fields
	demanded chan struct{}
	close    sync.Once

	index  int // the number of its record
	own    accountRecord
	claims map[string]int64 // reserved bytes by directory; 0 if the chunk needs no room
}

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
	root := filepath.Dir(entry)
	_ = Create(root) // decoding reports the error
	a := &Account{demanded: make(chan struct{}, 1), index: noRecord, claims: map[string]int64{}}
	a.own = accountRecord{Entry: keyIn(root, entry), Limit: limit}
	join(root, a)
	return a, nil
}

// Close releases all that the account has reserved. It may be called twice.
func (a *Account) Close() { a.close.Do(func() { a.ledger.leave(a) }) }

func (a *Account) update(f func(*ledger)) {
	l := a.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	l.update(a, func() { f(l) })
}

// keyIn hashes the name of a directory in a cache to the offset of a byte in the ledger. The offset
// lies far beyond the bytes that stand for records.
func keyIn(root, dir string) int64 {
	rel, _ := filepath.Rel(root, dir) // processes may have other paths to the cache
	hash := fnv.New64a()
	hash.Write([]byte(rel))
	return int64(hash.Sum64()>>3 | 1<<61)
}

// key returns the key of a directory. All accounts that have claimed it lock that byte.
func (l *ledger) key(dir string) int64 { return keyIn(l.root, dir) }

// paidKey returns the byte that an account locks if it has reserved the room of a chunk.
func (l *ledger) paidKey(dir string) int64 { return l.key(dir) ^ 1 }

// cost returns the room that a claim needs: none if the chunk exists, or an account has paid for it.
func (l *ledger) cost(c Claim) int64 {
	if _, err := os.Lstat(pinFile(c.Dir)); err == nil || l.locked(l.paidKey(c.Dir)) {
		return 0
	}
	return max(1, c.Bytes)
}

// claim protects a chunk, and reserves some bytes for it. The caller has locked the ledger.
func (a *Account) claim(dir string, cost int64) {
	l := a.ledger
	paid, claimed := a.claims[dir]
	if !claimed {
		l.lockKey(l.key(dir))
	}
	if paid == 0 && cost > 0 {
		l.lockKey(l.paidKey(dir))
	}
	a.claims[dir] += cost
	a.own.Reserved += cost
}

// unclaim undoes claim. It reports whether the account had reserved any room.
func (a *Account) unclaim(dir string) (paid bool) {
	l := a.ledger
	cost, claimed := a.claims[dir]
	if claimed {
		l.unlockKey(l.key(dir))
	}
	if cost > 0 {
		l.unlockKey(l.paidKey(dir))
	}
	delete(a.claims, dir)
	a.own.Reserved -= cost
	return cost > 0
}

// Reserve takes room for all claims, or for none. In the second case it returns how many bytes are
// lacking, and other accounts see that demand until a later call succeeds or Withdraw is called.
// Readers that have waited longer get their room first. Without claims, Reserve only evicts until the
// cache is within its budget.
//
// A chunk needs no room if it exists, or another account has reserved its room. After success, no
// claimed chunk is evicted until Settle, which the caller must call for each claim.
func (a *Account) Reserve(claims []Claim, urgency Urgency) (lacking int64) {
	return a.reserve(claims, urgency, anyEntry)
}

func anyEntry(Entry) bool { return true }

// reserve is like Reserve, but evicts only the entries that mayEvict accepts.
func (a *Account) reserve(claims []Claim, urgency Urgency, mayEvict func(Entry) bool) (lacking int64) {
	l := a.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	try := func() { lacking = a.tryReserve(claims, urgency, mayEvict) }
	tried := false
	l.update(a, func() {
		spare := l.takeSpare(a.own.Limit, claims)
		tried = l.Counted || spare || a.own.Limit == 0 && l.space().surelyFit(claims)
		if tried {
			try()
		}
	})
	if tried && (lacking == 0 || l.Counted && !l.candidates.stale(urgency)) {
		return lacking
	}
	a.count()
	l.update(a, try)
	return lacking
}

// tryReserve is reserve with the current candidates. The caller has locked the ledger.
func (a *Account) tryReserve(claims []Claim, urgency Urgency, mayEvict func(Entry) bool) (lacking int64) {
	l := a.ledger
	costs := make(map[string]int64, len(claims))
	var need int64
	for _, c := range claims {
		costs[c.Dir] = l.cost(c)
		need += costs[c.Dir]
	}
	if urgency < Waiting {
		a.own.Since = 0
	} else if a.own.Since == 0 {
		a.own.Since = time.Now().UnixNano()
	}
	var promised int64 // to readers that have waited longer
	for s := range l.records() {
		if s.waitsLongerThan(&a.own) {
			promised += s.Want
		}
	}
	for urgency != Forced && (need > 0 || len(claims) == 0) {
		lacking = need + promised - l.space().room(a.own.Limit)
		if lacking <= 0 {
			break
		}
		evicted := l.evictEntry(mayEvict) || urgency != Idle && l.evictChunk(costs)
		if !evicted {
			a.own.Want, a.own.Urgency = need, urgency
			return lacking
		}
	}
	for dir, cost := range costs {
		a.claim(dir, cost)
	}
	a.own.withdraw()
	return 0
}

// Cover checks that a claimed chunk has room, just before it is decoded. The account that had
// reserved the room may have failed or been killed. Then this one reserves it, without evicting
// anything. If Cover returns false, call Settle and then Reserve again.
func (a *Account) Cover(c Claim) (ok bool) {
	a.update(func(l *ledger) {
		cost := l.cost(c)
		ok = cost == 0 || cost <= l.space().room(a.own.Limit)
		if ok {
			a.claim(c.Dir, cost)
		}
	})
	return ok
}

// Withdraw ends the demand of a failed Reserve.
func (a *Account) Withdraw() {
	l := a.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.own.Urgency != Idle {
		l.update(a, a.own.withdraw)
	}
}

// Settle ends the claim on a chunk, and replaces its estimate by bytes, its true size. held says that
// the caller has pinned the chunk, and will call Release. paid reports whether this account had
// reserved the chunk's room, and over whether the cache now exceeds the budget.
func (a *Account) Settle(dir string, bytes int64, held bool) (paid, over bool) {
	a.update(func(l *ledger) {
		paid = a.unclaim(dir)
		if held {
			a.hold(bytes)
		}
		if !paid {
			return
		}
		if bytes == 0 && l.claimed(dir) { // another account may be decoding it already
			l.Counted = false
		}
		l.Used += bytes
		l.Added += bytes
		over = l.space().room(a.own.Limit) < 0
	})
	return paid, over
}

// Release says that the caller no longer holds a chunk. If remove is set, it removes the chunk,
// unless others use it.
func (a *Account) Release(dir string, bytes int64, remove bool) {
	a.update(func(l *ledger) {
		a.own.Held -= bytes
		if remove {
			l.removeChunk(a.own.Entry, dir)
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

// KeepWhole protects all chunks of the entry from eviction without a pin for each. bytes is their size,
// and 0 ends the protection. It returns the size of all entries that any process protects in this way.
func (a *Account) KeepWhole(bytes int64) (all int64) {
	a.update(func(l *ledger) {
		a.own.Whole = bytes
		seen := map[int64]bool{}
		for s := range l.records() {
			if s.Whole > 0 && !seen[s.Entry] {
				seen[s.Entry] = true
				all += s.Whole
			}
		}
	})
	return all
}

// Hold adds to the bytes that the account gives up on demand. Settle and Release do so for chunks.
func (a *Account) Hold(bytes int64) { a.update(func(*ledger) { a.hold(bytes) }) }

func (a *Account) hold(bytes int64) {
	a.own.Held += bytes
	a.ledger.startWatch()
}

// Recount says that the cache has changed without Reserve, so that it must be counted again.
func (a *Account) Recount() { a.update(func(l *ledger) { l.Counted = false }) }

// Demand describes the other accounts.
type Demand struct {
	Bytes   int64 // that the most urgent one lacks
	Urgency Urgency
	Active  int  // how many hold room, or wait for it before this account
	Loading bool // whether any has reserved room
	Peers   int  // how many have the same entry, as the other ranks of a job do
}

// Demand returns what the others need. It doesn't lock the ledger, so it is cheap to call often.
func (a *Account) Demand() (d Demand) {
	l := a.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	l.read()
	for s := range l.records() {
		if s == &a.own {
			continue
		}
		if s.Held > 0 || s.Reserved > 0 || s.waitsLongerThan(&a.own) {
			d.Active++
		}
		if s.Entry == a.own.Entry {
			d.Peers++
		}
		d.Loading = d.Loading || s.Reserved > 0
	}
	d.Bytes, d.Urgency = l.mostUrgent(func(s *accountRecord) bool { return s != &a.own && !a.own.waitsLongerThan(s) })
	return d
}

// mostUrgent returns what the most urgent account lacks, among those that counts accepts.
func (l *ledger) mostUrgent(counts func(*accountRecord) bool) (lacking int64, urgency Urgency) {
	space := sync.OnceValue(l.space)
	for s := range l.records() {
		if s.Urgency <= urgency || !counts(s) {
			continue
		}
		if n := s.Want - space().room(s.Limit); n > 0 {
			lacking, urgency = n, s.Urgency
		}
	}
	return lacking, urgency
}
