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
// learn of it from Demand, and give up parts: only they know which ones they need last.
type Account struct {
	root string

	mu     mutex
	ledger ledger
	claims map[string]int64 // reserved bytes by directory; 0 if the part needs no room
	stock  stock
}

// mutex may be held during a sleep. Waiting for a sync.Mutex would stop the clock of
// testing/synctest, so that the sleep never ends.
type mutex chan struct{}

func (m mutex) Lock()   { m <- struct{}{} }
func (m mutex) Unlock() { <-m }

// Claim is a part that is about to be opened, with an estimate of its size.
type Claim struct {
	Dir   string
	Bytes int64
}

// Urgency says how much an account needs room.
type Urgency int8

// The urgencies, and what others should give up for them.
const (
	Idle    Urgency = iota // nothing
	Ahead                  // what they would not yet fetch ahead
	Waiting                // also what they have fetched ahead, since a reader waits
	Starved                // all that isn't being read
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
	if free -= size / 10; free < enough && !a.ledger.Counted {
		a.count()
	}
	if a.ledger.Counted && size > 0 {
		free += a.ledger.Used
	}
	return free
}

// Reserve claims all parts, or none. In the second case it returns how many bytes are lacking, and
// demands them until it succeeds or Withdraw is called. Waiting readers are served in turn.
//
// A part needs no room if it exists, or another account has claimed it. It isn't evicted until
// Settle, which the caller must call for each.
func (a *Account) Reserve(parts []Claim, urgency Urgency) (lacking int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for counted := false; ; counted = true {
		known := true
		a.ledger.update(func() {
			if known = counted || a.ledger.Counted || a.ledger.own.Limit == 0; known {
				lacking = a.reserve(parts, urgency)
			}
		})
		if known && (lacking == 0 || counted || a.ledger.Counted && !a.stock.stale(urgency)) {
			return lacking
		}
		a.count()
	}
}

func (a *Account) reserve(parts []Claim, urgency Urgency) (lacking int64) {
	l, need, costs := &a.ledger, int64(0), make(map[string]int64, len(parts))
	for _, p := range parts {
		costs[p.Dir] = 0
		if _, err := os.Lstat(pinFile(p.Dir)); err != nil && !l.locked(a.key(p.Dir)) {
			costs[p.Dir] = max(1, p.Bytes)
		}
		need += costs[p.Dir]
	}
	if urgency < Waiting {
		l.own.Since = 0
	} else if l.own.Since == 0 {
		l.own.Since = time.Now().UnixNano()
	}
	promised := int64(0)
	for _, s := range l.others {
		if s.before(l.own) {
			promised += s.Want
		}
	}
	for urgency != Forced && (need > 0 || len(parts) == 0) {
		if lacking = need + promised - a.room(l.own.Limit); lacking <= 0 {
			break
		}
		if !a.evictEntry() && (urgency == Idle || !a.evictPart(costs)) {
			l.own.Want, l.own.Urgency = need, urgency
			return lacking
		}
	}
	for dir, cost := range costs {
		a.claims[dir] += cost
		l.mark(a.key(dir), shared)
	}
	l.own.Reserved += need
	l.own.withdraw()
	return 0
}

// before reports whether s's reader has waited longer than other's.
func (s slot) before(other slot) bool {
	return s.Since != 0 && (other.Since == 0 || s.Since < other.Since)
}

func (s *slot) withdraw() { s.Want, s.Urgency, s.Since = 0, Idle, 0 }

// Withdraw ends the demand of a failed Reserve.
func (a *Account) Withdraw() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ledger.own.Urgency != Idle {
		a.ledger.update(a.ledger.own.withdraw)
	}
}

// Settle ends the claim on a part, which has this size now. If the caller holds it, it has pinned
// it and calls Release later. Settle reports whether this account has paid for the part, and
// whether the cache exceeds the budget.
func (a *Account) Settle(dir string, bytes int64, held bool) (paid, over bool) {
	a.update(func(l *ledger) {
		if paid = a.claims[dir] > 0; paid {
			l.Used += bytes
			l.Added += bytes
		}
		if l.own.Reserved -= a.claims[dir]; held {
			l.own.Held += bytes
		}
		delete(a.claims, dir)
		l.mark(a.key(dir), unlocked)
		over = paid && a.room(l.own.Limit) < 0
	})
	return paid, over
}

// Release says that the caller no longer holds a part. If remove is set, it removes the part,
// unless others use it.
func (a *Account) Release(dir string, bytes int64, remove bool) {
	a.update(func(l *ledger) {
		if l.own.Held -= bytes; remove {
			a.removePart(l.own.Entry, dir)
		}
	})
}

// Try reserves room for a part that nobody needs yet. It evicts only entries that aren't open.
// Call settle after decoding: it removes the part again if it turns out too large.
func (a *Account) Try(dir string, estimate int64) (settle func(), ok bool) {
	if a.Reserve([]Claim{{dir, estimate}}, Idle) > 0 {
		return nil, false
	}
	return func() {
		if _, over := a.Settle(dir, PartSize(dir), false); over && a.Reserve(nil, Idle) > 0 {
			a.Release(dir, 0, true)
		}
	}, true
}

// KeepWhole protects all parts of the entry, which have this size, until it is called with 0. It
// returns the size of all entries that are protected.
func (a *Account) KeepWhole(bytes int64) (all int64) {
	a.update(func(l *ledger) {
		l.own.Whole, all = bytes, bytes
		seen := []int64{l.own.Entry}
		for _, s := range l.others {
			if s.Whole > 0 && !slices.Contains(seen, s.Entry) {
				seen, all = append(seen, s.Entry), all+s.Whole
			}
		}
	})
	return all
}

// Hold adds to the bytes that the account gives up on demand. Settle and Release do so for parts.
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
