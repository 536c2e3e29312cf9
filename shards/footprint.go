package shards

import (
	"github.com/shardfeed/shardfeed/internal/footprint"
)

// Footprint describes the disk space that the table's chunks take in the cache, not its memory. It
// returns nil unless chunks are fetched and evicted while the table is read. It is plumbing for package
// pipeline, which checks with it that an order fits the budget.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (t *Table) Footprint() footprint.Table { return t.footprint }
