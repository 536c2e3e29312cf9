package cachedir

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// candidates is what an account found when it last counted the cache, in the order of eviction.
type candidates struct {
	entries []Entry
	chunks  []storedChunk

	countedAt time.Time
	took      time.Duration
}

// storedChunk is a decoded chunk.
type storedChunk struct {
	entry   int64 // the key of its entry
	dir     string
	written time.Time
}

// pinFile returns the file of a chunk that its readers lock.
func pinFile(dir string) string { return filepath.Join(dir, "index.json") }

// stale reports whether it is time to count again. Counting may take a small share of the time.
func (c *candidates) stale(urgency Urgency) bool {
	if urgency >= Starved {
		return time.Since(c.countedAt) >= 10*c.took
	}
	return time.Since(c.countedAt) >= 200*c.took
}

// count lists the cache, and corrects the ledger: processes get killed, and users remove files.
// Other accounts go on meanwhile, so the result may be a little too large. The caller holds a.mu.
func (a *Account) count() {
	l := &a.ledger
	began := time.Now()
	l.update(func() {})
	addedBefore := l.Added
	entries, _ := List(a.root) // decoding reports the error
	a.candidates = candidates{}
	var used int64
	for _, e := range entries {
		used += a.countEntry(e)
		if e.Complete || e.abandoned() {
			e.files = nil // to save memory
			a.candidates.entries = append(a.candidates.entries, e)
		}
	}
	slices.SortFunc(a.candidates.chunks, func(a, b storedChunk) int { return a.written.Compare(b.written) })
	l.update(func() {
		l.Used = used + max(0, l.Added-addedBefore)
		l.Counted = true
	})
	a.candidates.countedAt = time.Now()
	a.candidates.took = time.Since(began)
}

// countEntry adds the chunks of an entry to the candidates. It returns the size of the entry
// without the chunks that are being written, since these have reserved their room.
func (a *Account) countEntry(e Entry) (bytes int64) {
	key := a.key(e.Dir)
	growing := map[string]bool{}
	for _, name := range e.files {
		dir := filepath.Dir(name)
		target, _, temporary := strings.Cut(filepath.Base(dir), ".tmp-")
		if temporary {
			if a.claimed(filepath.Join(filepath.Dir(dir), strings.TrimPrefix(target, "."))) {
				growing[name] = true
			}
		} else if name == pinFile(dir) && !strings.HasPrefix(target, "columns") {
			if info, err := os.Lstat(name); err == nil {
				a.candidates.chunks = append(a.candidates.chunks, storedChunk{key, dir, info.ModTime()})
			}
		}
	}
	if len(growing) == 0 {
		return e.Bytes
	}
	for _, name := range e.files { // e.Bytes includes an unknown share of the growing files
		if info, err := os.Lstat(name); err == nil && !growing[name] {
			bytes += info.Size()
		}
	}
	return bytes
}

// claimed reports whether any account has claimed a chunk.
func (a *Account) claimed(dir string) bool {
	_, own := a.claims[dir]
	return own || a.ledger.locked(a.key(dir))
}

// inUse reports whether an entry has an account.
func (a *Account) inUse(dir string) bool {
	key := a.key(dir)
	return key == a.ledger.own.Entry || slices.ContainsFunc(a.ledger.others, func(s slot) bool { return s.Entry == key })
}

// evictEntry removes the least recently used entry that isn't open, and that mayEvict accepts. It
// returns false if there is none. The caller has locked the ledger.
func (a *Account) evictEntry(mayEvict func(Entry) bool) bool {
	for {
		i := slices.IndexFunc(a.candidates.entries, mayEvict)
		if i < 0 {
			return false
		}
		dir := a.candidates.entries[i].Dir
		a.candidates.entries = slices.Delete(a.candidates.entries, i, i+1)
		if a.inUse(dir) {
			continue
		}
		if e, ok := entryAt(dir); ok && e.Remove() == nil {
			a.ledger.Used -= e.Bytes
			return true
		}
	}
}

// evictChunk removes the oldest chunk that is neither in use nor wanted. It returns false if there
// is none. The caller has locked the ledger.
func (a *Account) evictChunk(wanted map[string]int64) bool {
	for len(a.candidates.chunks) > 0 {
		c := a.candidates.chunks[0]
		a.candidates.chunks = a.candidates.chunks[1:]
		if _, ok := wanted[c.dir]; !ok && a.removeChunk(c.entry, c.dir) {
			return true
		}
	}
	return false
}

// removeChunk removes a chunk of an entry, unless it is in use. The caller has locked the ledger.
func (a *Account) removeChunk(entry int64, dir string) bool {
	keepsWhole := func(s slot) bool { return s.Entry == entry && s.Whole > 0 }
	if keepsWhole(a.ledger.own) || slices.ContainsFunc(a.ledger.others, keepsWhole) || a.claimed(dir) {
		return false
	}
	release, pinned := tryFlock(pinFile(dir), false)
	defer release()
	if pinned {
		return false
	}
	bytes := ChunkSize(dir)
	if RemoveChunk(dir) != nil {
		return false
	}
	a.ledger.Used -= bytes
	return true
}
