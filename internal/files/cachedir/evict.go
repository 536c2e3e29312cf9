package cachedir

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// candidates is what a process found when it last counted the cache, in the order of eviction.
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

// stale reports whether it is time to count the cache again. Counting may take about 0.5% of the time,
// or 10% while a reader is starved.
func (c *candidates) stale(urgency Urgency) bool {
	if urgency >= Starved {
		return time.Since(c.countedAt) >= 10*c.took
	}
	return time.Since(c.countedAt) >= reuseFactor*c.took
}

// expire makes the candidates stale.
func (c *candidates) expire() { c.countedAt = time.Time{} }

// count lists the cache, and corrects the ledger: processes get killed, and users remove files.
// Other accounts go on meanwhile, so the result may be a little too large. The caller holds the ledger's mutex.
func (a *Account) count() {
	l := a.ledger
	began := time.Now()
	l.update(a, func() {})
	addedBefore := l.Added
	entries, _ := List(l.root) // decoding reports the error
	l.candidates = candidates{}
	var used int64
	for _, e := range entries {
		used += l.countEntry(e)
		if e.Complete || e.abandoned() {
			e.files = nil // to save memory
			l.candidates.entries = append(l.candidates.entries, e)
		}
	}
	slices.SortFunc(l.candidates.chunks, func(a, b storedChunk) int { return a.written.Compare(b.written) })
	l.update(a, func() {
		l.Used = used + max(0, l.Added-addedBefore)
		l.Counted = true
	})
	l.candidates.countedAt = time.Now()
	l.candidates.took = time.Since(began)
	l.noteRoom(a.own.Limit, len(entries))
}

// countEntry adds the chunks of an entry to the candidates. It returns the size of the entry
// without the chunks that are being written, since these have reserved their room. It removes those
// that killed processes were writing.
func (l *ledger) countEntry(e Entry) (bytes int64) {
	key := l.key(e.Dir)
	growing := map[string]bool{}
	swept := map[string]bool{}
	lastDir, unsettled := "", false
	for _, name := range e.files {
		dir := filepath.Dir(name)
		if dir != lastDir {
			lastDir = dir
			unsettled = l.locked(l.paidKey(dir))
		}
		if unsettled { // Settle will add its size
			growing[name] = true
		}
		target, _, temporary := strings.Cut(filepath.Base(dir), ".tmp-")
		if temporary {
			if l.claimed(filepath.Join(filepath.Dir(dir), strings.TrimPrefix(target, "."))) {
				growing[name] = true
			} else if !swept[dir] {
				swept[dir] = true
				removeAbandoned(dir)
			}
		} else if name == pinFile(dir) && !strings.HasPrefix(target, "columns") {
			if info, err := os.Lstat(name); err == nil {
				l.candidates.chunks = append(l.candidates.chunks, storedChunk{key, dir, info.ModTime()})
			}
		}
	}
	if len(growing)+len(swept) == 0 {
		return e.Bytes
	}
	for _, name := range e.files { // e.Bytes includes an unknown share of the growing files
		if info, err := os.Lstat(name); err == nil && !growing[name] {
			bytes += info.Size()
		}
	}
	return bytes
}

// removeAbandoned removes the temporary directory of a chunk if its writer was killed: it has a lock
// file, which nobody has locked. See atomicdir.Dir.
func removeAbandoned(dir string) {
	release, locked := flockIfFree(filepath.Join(dir, lockFile))
	defer release()
	if locked {
		_ = chunkLayout.List(dir).Remove() // or else the next count does
	}
}

// claimed reports whether any account has claimed a chunk.
func (l *ledger) claimed(dir string) bool { return l.locked(l.key(dir)) }

// inUse reports whether an entry has an account.
func (l *ledger) inUse(dir string) bool {
	key := l.key(dir)
	return l.anyRecord(func(s *accountRecord) bool { return s.Entry == key })
}

// anyRecord reports whether f is true of any account.
func (l *ledger) anyRecord(f func(*accountRecord) bool) bool {
	for s := range l.records() {
		if f(s) {
			return true
		}
	}
	return false
}

// evictEntry removes the least recently used entry that isn't open, and that mayEvict accepts. It
// returns false if there is none. The caller has locked the ledger.
func (l *ledger) evictEntry(mayEvict func(Entry) bool) bool {
	for {
		i := slices.IndexFunc(l.candidates.entries, mayEvict)
		if i < 0 {
			return false
		}
		dir := l.candidates.entries[i].Dir
		l.candidates.entries = slices.Delete(l.candidates.entries, i, i+1)
		if l.inUse(dir) {
			continue
		}
		if e, ok := entryAt(dir); ok && e.Remove() == nil {
			l.Used -= e.Bytes
			return true
		}
	}
}

// evictChunk removes the oldest chunk that is neither in use nor wanted. It returns false if there
// is none. The caller has locked the ledger.
func (l *ledger) evictChunk(wanted map[string]int64) bool {
	for len(l.candidates.chunks) > 0 {
		c := l.candidates.chunks[0]
		l.candidates.chunks = l.candidates.chunks[1:]
		if _, err := os.Lstat(pinFile(c.dir)); err != nil { // it is gone, and any other files there must stay
			continue
		}
		if _, ok := wanted[c.dir]; !ok && l.removeChunk(c.entry, c.dir) {
			return true
		}
	}
	return false
}

// removeChunk removes a chunk of an entry, unless it is in use. The caller has locked the ledger.
func (l *ledger) removeChunk(entry int64, dir string) bool {
	keepsWhole := func(s *accountRecord) bool { return s.Entry == entry && s.Whole > 0 }
	if l.anyRecord(keepsWhole) || l.claimed(dir) {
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
	l.Used -= bytes
	return true
}
