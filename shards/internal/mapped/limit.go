package mapped

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// The system limits the memory mappings of a process, so all its tables share MaxFiles. A table maps
// all its shards if they fit. Later tables get a mmap.Space each, and these share what is left.
var limit struct {
	whole     atomic.Int64 // the mappings of tables that have mapped all their shards
	subtables atomic.Int64 // the mappings of the subtables of Sparse tables

	mu     sync.Mutex
	spaces atomic.Pointer[[]*Table] // the tables that have a Space; mu guards its replacement
}

// Fits reports whether a new table can map this number of files at once. Unless it is the only table, it
// must leave some mappings for the next ones.
func Fits(files int) bool {
	used := int(limit.whole.Load() + limit.subtables.Load())
	most := MaxFiles()
	if used > 0 {
		most -= most / 16
	}
	return used+files <= most
}

// MaxSubtableMappings returns how many mappings the subtables of all Sparse tables may have.
func MaxSubtableMappings() int64 {
	most := int64(MaxFiles())
	return max(most/4*3-limit.whole.Load(), most/32)
}

// spaceFiles returns how many files all spaces may map. Each takes two mappings, with the gap after it.
func spaceFiles() int {
	most := MaxFiles()
	return max((most-int(limit.whole.Load()+limit.subtables.Load()))/2, most/64, 1)
}

func spaces() []*Table {
	if tables := limit.spaces.Load(); tables != nil {
		return *tables
	}
	return nil
}

// spaceShare returns how many files each space may keep mapped.
func spaceShare() int { return max(1, spaceFiles()/max(1, len(spaces()))) }

// takeMappings reserves the mappings of a table that is being opened, or gives it a Space.
func (t *Table) takeMappings(files Files) (err error) {
	n := len(files.Names)
	if files.Folder == nil {
		n += len(files.Originals)
	}
	limit.mu.Lock()
	defer limit.mu.Unlock()
	others := spaces()
	switch {
	case t.opts.InSparse:
		t.counter, t.mappings = &limit.subtables, int64(n+1) // the cache pins it with one more
	case Fits(n):
		t.counter, t.mappings = &limit.whole, int64(n)
	default:
		if t.space, err = mmap.NewSpace(files.Names, t.spaceLimit); err != nil {
			return err
		}
		t.counter, t.mappings = &limit.whole, int64(n-len(files.Names))
		limit.spaces.Store(new(append(slices.Clip(others), t)))
	}
	t.counter.Add(t.mappings)
	for _, other := range others {
		other.trimSpace()
	}
	return nil
}

// returnMappings undoes takeMappings. It may be called twice. The caller has locked t.mu.
func (t *Table) returnMappings() {
	if t.counter == nil {
		return
	}
	t.counter.Add(-t.mappings)
	t.counter = nil
	if t.space != nil {
		limit.mu.Lock()
		defer limit.mu.Unlock()
		limit.spaces.Store(new(slices.DeleteFunc(slices.Clone(spaces()), func(other *Table) bool { return other == t })))
	}
}

// spaceLimit returns how many files the table's Space may map now. The caller holds t.mu.
func (t *Table) spaceLimit() int {
	if t.wide {
		return spaceFiles()
	}
	return spaceShare()
}

// trimSpace unmaps the shards if the table has more than its share. If it is being read, the last
// reader does that.
func (t *Table) trimSpace() {
	if t.space == nil || t.space.Loaded() <= spaceShare() || !t.mu.TryLock() {
		return
	}
	defer t.mu.Unlock()
	if !t.closed {
		_ = t.space.Clear() // the next reader that needs room gets the error
	}
}
