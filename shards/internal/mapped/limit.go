package mapped

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// mappingUsage tracks the memory mappings of all tables. The operating system limits mappings per process, so the
// tables share a budget of MaxFiles. A table maps all of its shards if they fit. Otherwise it maps them on demand
// through an mmap.Space, and all Spaces share the remaining budget.
var limit struct {
	whole     atomic.Int64 // mappings that ordinary tables hold until they are closed
	subtables atomic.Int64 // mappings held by the subtables of Sparse tables

	mu     sync.Mutex
	spaces atomic.Pointer[[]*Table] // tables that map files on demand; writers must hold mu
}

// CanMapAll reports whether a new table can keep the given number of files mapped at once. Unless it is the only
// table, part of the budget is reserved for later tables.
func Fits(files int) bool {
	used := int(limit.whole.Load() + limit.subtables.Load())
	most := MaxFiles()
	if used > 0 {
		most -= most / 16
	}
	return used+files <= most
}

// MaxSubtableMappings returns the limit on memory mappings for all subtables combined.
func MaxSubtableMappings() int64 {
	most := int64(MaxFiles())
	return max(most/4*3-limit.whole.Load(), most/32)
}

// onDemandBudget returns how many files may be mapped in total by the tables that map files on demand. Each file
// counts as two mappings, because the gap after it needs one too.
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

// onDemandShare returns the per-table limit on mapped files for tables that map their files on demand.
func spaceShare() int { return max(1, spaceFiles()/max(1, len(spaces()))) }

// reserveMappings reserves memory mappings for the table's files from the process-wide budget. If they do not all
// fit, it sets up t.space to map them on demand.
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
		t.counter, t.mappings = &limit.subtables, int64(n+1) // the cache uses one more to pin the subtable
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

// releaseMappings returns the table's memory mappings to the process-wide budget. It is idempotent. The caller must
// hold t.mu.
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

// maxMappedFiles returns how many files the table may currently map on demand. The caller must hold t.mu.
func (t *Table) spaceLimit() int {
	if t.wide {
		return spaceFiles()
	}
	return spaceShare()
}

// trimMappings unmaps the shards of a table that maps files on demand, if it exceeds its share of the mapping budget.
// It does nothing while a read is in progress, because Read calls it again afterward.
func (t *Table) trimSpace() {
	if t.space == nil || t.space.Loaded() <= spaceShare() || !t.mu.TryLock() {
		return
	}
	defer t.mu.Unlock()
	if !t.closed {
		_ = t.space.Clear() // the next read that needs a free mapping reports the error
	}
}
