package cachedir

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// A service may open thousands of small data sets, and each leaves an entry. If each Open read the whole
// cache, it would be slower than the one before. So a process remembers what it has seen of a large cache.
const (
	// manyEntries is the size from which a cache is remembered. A smaller one is quickly read again.
	manyEntries = 32
	// reuseFactor says how long a look at the cache stays valid, as a multiple of the time that it took.
	// So looking takes about 0.5 % of the time, however large the cache is.
	reuseFactor = 200
	// entryOverhead is about the size of an entry's metadata, which no claim includes.
	entryOverhead = 4 << 10

	// OwnDigits is the number of digits at the end of an entry's name that tell related entries apart.
	OwnDigits  = 12
	maxRelated = 8
)

// memories has the *memory of each large cache, by its directory. Unlike a ledger, it outlasts the accounts.
var memories sync.Map

// memory is what this process has lately seen of a cache.
type memory struct {
	mu sync.Mutex

	// families has the modification time of entries, by familyOf and directory. It is zero until it is needed.
	families    map[string]map[string]time.Time
	listedUntil time.Time

	spare      int64 // the bytes that may be reserved without counting the cache
	limit      int64 // the cache limit that spare was computed with
	spareUntil time.Time
}

// lockMemory returns the locked memory of a cache. A new one is forgotten unless keepIfLarge stores it.
func lockMemory(root string) *memory {
	stored, _ := memories.Load(root)
	m, ok := stored.(*memory)
	if !ok {
		m = new(memory)
	}
	m.mu.Lock()
	return m
}

func (m *memory) keepIfLarge(root string, entries int) {
	if entries >= manyEntries {
		memories.Store(root, m)
	} else {
		memories.Delete(root)
	}
}

func familyOf(dir string) string {
	name := filepath.Base(dir)
	return name[:max(0, len(name)-OwnDigits)]
}

func (m *memory) add(dir string, changed time.Time) {
	family := familyOf(dir)
	if m.families[family] == nil {
		m.families[family] = map[string]time.Time{}
	}
	m.families[family][dir] = changed
}

// noteEntry tells Related of an entry that this process writes to.
func noteEntry(dir string) {
	m := lockMemory(filepath.Dir(dir))
	defer m.mu.Unlock()
	if m.families != nil {
		m.add(dir, time.Now())
	}
}

// Related returns the newest few entries whose names differ from dir only in their OwnDigits, the newest
// first. Unless fresh is set, it may miss those that other processes have just added to a large cache.
func Related(dir string, fresh bool) []string {
	root := filepath.Dir(dir)
	m := lockMemory(root)
	defer m.mu.Unlock()
	if began := time.Now(); fresh || !began.Before(m.listedUntil) {
		m.list(root)
		defer func() { m.listedUntil = began.Add(reuseFactor * time.Since(began)) }()
	}
	changed := m.families[familyOf(dir)]
	for other, at := range changed {
		if !at.IsZero() {
			continue
		}
		if info, err := os.Lstat(other); err == nil {
			changed[other] = info.ModTime()
		}
	}
	dirs := slices.SortedFunc(maps.Keys(changed), func(a, b string) int { return changed[b].Compare(changed[a]) })
	dirs = slices.DeleteFunc(dirs, func(other string) bool { return other == dir })
	n := min(len(dirs), maxRelated)
	for _, old := range dirs[n:] {
		delete(changed, old)
	}
	return dirs[:n]
}

func (m *memory) list(root string) {
	entries, _ := os.ReadDir(root) // related entries only save time
	m.families = map[string]map[string]time.Time{}
	for _, e := range entries {
		if e.IsDir() {
			m.add(filepath.Join(root, e.Name()), time.Time{})
		}
	}
	m.keepIfLarge(root, len(entries))
}

// noteRoom remembers the room that a count has just found. Other processes may fill the cache too, so this
// one takes only a sixteenth of the room before it counts again. The caller holds l.mu.
func (l *ledger) noteRoom(limit int64, entries int) {
	m := lockMemory(l.root)
	defer m.mu.Unlock()
	m.spare = l.space().room(limit) / 16
	m.limit = limit
	m.spareUntil = time.Now().Add(reuseFactor * l.candidates.took)
	m.keepIfLarge(l.root, entries)
}

// takeSpare reports whether some claims fit the room of noteRoom, and deducts them. The caller holds l.mu.
func (l *ledger) takeSpare(limit int64, claims []Claim) bool {
	m := lockMemory(l.root)
	defer m.mu.Unlock()
	need := int64(entryOverhead)
	for _, c := range claims {
		need += c.Bytes
	}
	m.spare -= need
	return m.spare >= 0 && m.limit == limit && time.Now().Before(m.spareUntil) && need <= l.space().room(limit)
}
