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
var mappingUsage struct {
	whole     atomic.Int64 // mappings that ordinary tables hold until they are closed
	subtables atomic.Int64 // mappings held by the subtables of Sparse tables

	mu     sync.Mutex
	spaces atomic.Pointer[[]*Table] // tables that map files on demand; writers must hold mu
}

// CanMapAll reports whether a new table can keep the given number of files mapped at once. Unless it is the only
// table, part of the budget is reserved for later tables.
func CanMapAll(files int) bool {
	used := int(mappingUsage.whole.Load() + mappingUsage.subtables.Load())
	budget := MaxFiles()
	if used > 0 {
		budget -= budget / 16
	}
	return used+files <= budget
}

// MaxSubtableMappings returns the limit on memory mappings for all subtables combined.
func MaxSubtableMappings() int64 {
	budget := int64(MaxFiles())
	return max(budget/4*3-mappingUsage.whole.Load(), budget/32)
}

// onDemandBudget returns how many files may be mapped in total by the tables that map files on demand. Each file
// counts as two mappings, because the gap after it needs one too.
func onDemandBudget() int {
	budget := MaxFiles()
	return max((budget-int(mappingUsage.whole.Load()+mappingUsage.subtables.Load()))/2, budget/64, 1)
}

func onDemandTables() []*Table {
	if tables := mappingUsage.spaces.Load(); tables != nil {
		return *tables
	}
	return nil
}

// onDemandShare returns the per-table limit on mapped files for tables that map their files on demand.
func onDemandShare() int { return max(1, onDemandBudget()/max(1, len(onDemandTables()))) }

// reserveMappings reserves memory mappings for the table's files from the process-wide budget. If they do not all
// fit, it sets up t.space to map them on demand.
func (t *Table) reserveMappings(files Files) (err error) {
	n := len(files.Names)
	if files.Folder == nil {
		n += len(files.Originals)
	}
	mappingUsage.mu.Lock()
	defer mappingUsage.mu.Unlock()
	others := onDemandTables()
	switch {
	case t.opts.InSparse:
		t.mappingCounter, t.mappings = &mappingUsage.subtables, int64(n+1) // the cache uses one more to pin the subtable
	case CanMapAll(n):
		t.mappingCounter, t.mappings = &mappingUsage.whole, int64(n)
	default:
		if t.space, err = mmap.NewSpace(files.Names, t.maxMappedFiles); err != nil {
			return err
		}
		t.mappingCounter, t.mappings = &mappingUsage.whole, int64(n-len(files.Names))
		mappingUsage.spaces.Store(new(append(slices.Clip(others), t)))
	}
	t.mappingCounter.Add(t.mappings)
	for _, other := range others {
		other.trimMappings()
	}
	return nil
}

// releaseMappings returns the table's memory mappings to the process-wide budget. It is idempotent. The caller must
// hold t.mu.
func (t *Table) releaseMappings() {
	if t.mappingCounter == nil {
		return
	}
	t.mappingCounter.Add(-t.mappings)
	t.mappingCounter = nil
	if t.space != nil {
		mappingUsage.mu.Lock()
		defer mappingUsage.mu.Unlock()
		mappingUsage.spaces.Store(new(slices.DeleteFunc(slices.Clone(onDemandTables()), func(other *Table) bool { return other == t })))
	}
}

// maxMappedFiles returns how many files the table may currently map on demand. The caller must hold t.mu.
func (t *Table) maxMappedFiles() int {
	if t.isExclusive {
		return onDemandBudget()
	}
	return onDemandShare()
}

// trimMappings unmaps the shards of a table that maps files on demand, if it exceeds its share of the mapping budget.
// It does nothing while a read is in progress, because Read calls it again afterward.
func (t *Table) trimMappings() {
	if t.space == nil || t.space.Loaded() <= onDemandShare() || !t.mu.TryLock() {
		return
	}
	defer t.mu.Unlock()
	if !t.closed {
		_ = t.space.Clear() // the next read that needs a free mapping reports the error
	}
}
