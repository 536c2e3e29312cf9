package cachedir

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// stock is what an account found when it last counted the cache, in the order of eviction.
type stock struct {
	entries []Entry
	parts   []stored
	at      time.Time
	took    time.Duration
}

// stored is a decoded part.
type stored struct {
	entry   int64 // its key
	dir     string
	written time.Time
}

// pinFile returns the file of a part that its readers lock.
func pinFile(dir string) string { return filepath.Join(dir, "index.json") }

// stale reports whether it is time to count again. Counting takes a small share of the time.
func (s *stock) stale(urgency Urgency) bool {
	if urgency >= Starved {
		return time.Since(s.at) >= 10*s.took
	}
	return time.Since(s.at) >= 200*s.took
}

// count lists the cache, and corrects the ledger: processes get killed, and users remove files.
// Others go on meanwhile, so the result may be a little too large. The caller holds a.mu.
func (a *Account) count() {
	l, began, used := &a.ledger, time.Now(), int64(0)
	l.update(func() {})
	added := l.Added
	entries, _ := List(a.root) // decoding reports the error
	a.stock = stock{}
	for _, e := range entries {
		used += a.addParts(e)
		if e.files = nil; e.Complete || e.abandoned() {
			a.stock.entries = append(a.stock.entries, e)
		}
	}
	slices.SortFunc(a.stock.parts, func(a, b stored) int { return a.written.Compare(b.written) })
	l.update(func() { l.Used, l.Counted = used+max(0, l.Added-added), true })
	a.stock.at, a.stock.took = time.Now(), time.Since(began)
}

// addParts adds the parts of an entry to the stock. It returns its size without those that are being
// written, since these have reserved their room.
func (a *Account) addParts(e Entry) (bytes int64) {
	key, growing := a.key(e.Dir), map[string]bool{}
	for _, name := range e.files {
		dir := filepath.Dir(name)
		target, _, temporary := strings.Cut(filepath.Base(dir), ".tmp-")
		if !temporary && (name != pinFile(dir) || strings.HasPrefix(target, "columns")) {
			continue
		}
		if info, err := os.Lstat(name); err != nil {
			continue
		} else if !temporary {
			a.stock.parts = append(a.stock.parts, stored{key, dir, info.ModTime()})
		} else if a.claimed(filepath.Join(filepath.Dir(dir), strings.TrimPrefix(target, "."))) {
			growing[name] = true
		}
	}
	if len(growing) == 0 {
		return e.Bytes
	}
	for _, name := range e.files { // it is unknown how much of the growing files e.Bytes has
		if info, err := os.Lstat(name); err == nil && !growing[name] {
			bytes += info.Size()
		}
	}
	return bytes
}

// claimed reports whether any account has claimed a part.
func (a *Account) claimed(dir string) bool {
	_, own := a.claims[dir]
	return own || a.ledger.locked(a.key(dir))
}

// inUse reports whether an entry has an account.
func (a *Account) inUse(dir string) bool {
	key := a.key(dir)
	return key == a.ledger.own.Entry || slices.ContainsFunc(a.ledger.others, func(s slot) bool { return s.Entry == key })
}

// evictEntry removes the least recently used entry that isn't open. It returns false if there is none.
func (a *Account) evictEntry() bool {
	for len(a.stock.entries) > 0 {
		dir := a.stock.entries[0].Dir
		if a.stock.entries = a.stock.entries[1:]; a.inUse(dir) {
			continue
		}
		if e, ok := entryAt(dir); ok && e.Remove() == nil {
			a.ledger.Used -= e.Bytes
			return true
		}
	}
	return false
}

// evictPart removes the oldest part that is neither in use nor wanted. It returns false if there is none.
func (a *Account) evictPart(wanted map[string]int64) bool {
	for len(a.stock.parts) > 0 {
		p := a.stock.parts[0]
		a.stock.parts = a.stock.parts[1:]
		if _, ok := wanted[p.dir]; !ok && a.removePart(p.entry, p.dir) {
			return true
		}
	}
	return false
}

// removePart removes a part of an entry, unless it is in use. The caller has locked the ledger.
func (a *Account) removePart(entry int64, dir string) bool {
	whole := func(s slot) bool { return s.Entry == entry && s.Whole > 0 }
	if whole(a.ledger.own) || slices.ContainsFunc(a.ledger.others, whole) || a.claimed(dir) {
		return false
	}
	release, busy := hold(pinFile(dir), false)
	defer release()
	if busy {
		return false
	}
	bytes := PartSize(dir)
	if RemovePart(dir) != nil {
		return false
	}
	a.ledger.Used -= bytes
	return true
}
