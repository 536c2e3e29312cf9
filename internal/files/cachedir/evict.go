package cachedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/filelock"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// evictionCandidates holds the entries and chunks found by the last scan of the cache, in eviction order.
type evictionCandidates struct {
	entries []Entry
	chunks  []storedChunk

	scannedAt    time.Time
	scanDuration time.Duration
}

// storedChunk describes a decoded chunk on disk.
type storedChunk struct {
	entryKey int64 // ledger key of the cache entry that contains the chunk
	dir      string
	modTime  time.Time
}

// pinFile returns the path of the file that readers lock to protect the chunk in dir from eviction.
func pinFile(dir string) string { return slashpath.Join(dir, "index.json") }

// isStale reports whether the cache is due for another scan. Scans are spaced so that they take about 0.5% of wall
// time, or 10% if urgency is at least Starved.
func (c *evictionCandidates) isStale(urgency Urgency) bool {
	if urgency >= Starved {
		return time.Since(c.scannedAt) >= 10*c.scanDuration
	}
	return time.Since(c.scannedAt) >= reuseFactor*c.scanDuration
}

// expire marks the candidates as stale, so that the cache is rescanned when space is next needed.
func (c *evictionCandidates) expire() { c.scannedAt = time.Time{} }

// rescan lists the cache to rebuild the eviction candidates and correct the recorded disk usage, which drifts when
// processes are killed or users delete files. Other processes keep writing during the scan, so the usage may be
// slightly overestimated. The caller must hold a.ledger.mu.
func (a *Account) rescan() {
	l := a.ledger
	began := time.Now()
	l.update(a, func() {})
	addedBefore := l.Added
	entries, _ := List(l.root) // any failure is reported later, when a chunk is decoded
	l.candidates = evictionCandidates{}
	var used int64
	for _, e := range entries {
		used += l.scanEntry(e)
		if e.Complete || e.isAbandoned() {
			e.files = nil // to save memory
			l.candidates.entries = append(l.candidates.entries, e)
		}
	}
	slices.SortFunc(l.candidates.chunks, func(a, b storedChunk) int { return a.modTime.Compare(b.modTime) })
	l.update(a, func() {
		l.Used = used + max(0, l.Added-addedBefore)
		l.Counted = true
	})
	l.candidates.scannedAt = time.Now()
	l.candidates.scanDuration = time.Since(began)
	l.resetAllowance(a.record.Limit, len(entries))
}

// scanEntry adds the chunks of e to the eviction candidates, and deletes partial chunks left by killed processes. It
// returns the entry's size, excluding chunks that are still being written, because their space is counted as
// reserved.
func (l *ledger) scanEntry(e Entry) (bytes int64) {
	key := l.key(e.Dir)
	growing := map[string]bool{}
	swept := map[string]bool{}
	lastDir, unsettled := "", false
	for _, name := range e.files {
		dir := slashpath.Dir(name)
		if dir != lastDir {
			lastDir = dir
			unsettled = l.isKeyLocked(l.reservationKey(dir))
		}
		if unsettled { // Settle will add its size
			growing[name] = true
		}
		target, _, temporary := strings.Cut(filepath.Base(dir), ".tmp-")
		if temporary {
			if l.isClaimed(slashpath.Join(slashpath.Dir(dir), strings.TrimPrefix(target, "."))) {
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

// removeAbandoned removes a chunk's temporary directory if its writer was killed, that is, if its lock file exists
// but is not locked. See atomicdir.Dir.
func removeAbandoned(dir string) {
	release, err := lockCurrentFile(slashpath.Join(dir, lockFile), filelock.Exclusive)
	defer release()
	if err == nil {
		_ = chunkLayout.List(dir).Remove() // on failure, the next scan retries
	}
}

// isClaimed reports whether any account has claimed the chunk in dir.
func (l *ledger) isClaimed(dir string) bool { return l.isKeyLocked(l.key(dir)) }

// inUse reports whether any process has an open Account for the cache entry in dir.
func (l *ledger) inUse(dir string) bool {
	key := l.key(dir)
	if l.anyRecord(func(s *accountRecord) bool { return s.Entry == key }) {
		return true
	}
	if !portable.Enabled() {
		return false
	}
	release, pinned := blockPins(slashpath.Join(dir, tagName)) // a private ledger has no records of other processes
	release()
	return pinned
}

// anyRecord reports whether f returns true for any account record in the ledger.
func (l *ledger) anyRecord(f func(*accountRecord) bool) bool {
	for s := range l.records() {
		if f(s) {
			return true
		}
	}
	return false
}

// evictEntry removes the least recently used cache entry that is not open and for which mayEvict returns true. It
// reports whether it removed one. The caller must hold the ledger lock.
func (l *ledger) evictEntry(mayEvict func(Entry) bool) bool {
	for {
		i := slices.IndexFunc(l.candidates.entries, mayEvict)
		if i < 0 {
			return false
		}
		dir := l.candidates.entries[i].Dir
		l.candidates.entries = slices.Delete(l.candidates.entries, i, i+1)
		if bytes, ok := l.removeEntry(dir); ok {
			l.Used -= bytes
			return true
		}
	}
}

// removeEntry deletes the cache entry in dir unless it is in use. It returns the entry's size, and whether it was
// deleted. The caller must hold the ledger lock.
func (l *ledger) removeEntry(dir string) (bytes int64, ok bool) {
	if l.inUse(dir) {
		return 0, false
	}
	e, ok := readEntry(dir)
	if !ok {
		return 0, false
	}
	tag := slashpath.Join(dir, tagName)
	if !portable.Enabled() || !pinsAreLocks || !slices.Contains(e.files, tag) {
		return e.Bytes, e.Remove() == nil
	}
	// The lock is held until the files are gone, so that no process can pin an entry that is half removed.
	release, err := lockCurrentFile(tag, filelock.Exclusive)
	defer release()
	if err == filelock.ErrBusy || errors.Is(err, fs.ErrNotExist) {
		return 0, false
	}
	return e.Bytes, e.removeFiles() == nil
}

// evictChunk removes the oldest unused chunk whose directory is not a key in keep. It reports whether it removed one.
// The caller must hold the ledger lock.
func (l *ledger) evictChunk(keep map[string]int64) bool {
	for len(l.candidates.chunks) > 0 {
		c := l.candidates.chunks[0]
		l.candidates.chunks = l.candidates.chunks[1:]
		if _, err := os.Lstat(pinFile(c.dir)); err != nil { // already removed; leave any other files in its directory alone
			continue
		}
		if _, ok := keep[c.dir]; !ok && l.removeChunk(c.entryKey, c.dir) {
			return true
		}
	}
	return false
}

// removeChunk deletes the chunk in dir unless it is in use, and reports whether it did. entryKey identifies the cache
// entry that contains the chunk. The caller must hold the ledger lock.
func (l *ledger) removeChunk(entryKey int64, dir string) bool {
	keepsWhole := func(s *accountRecord) bool { return s.Entry == entryKey && s.Whole > 0 }
	if l.anyRecord(keepsWhole) || l.isClaimed(dir) {
		return false
	}
	allowClaims, claimed := blockClaims(dir)
	defer allowClaims()
	if claimed {
		return false
	}
	release, pinned := blockPins(pinFile(dir))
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
