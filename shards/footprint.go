package shards

import (
	"github.com/shardfeed/shardfeed/internal/footprint"
)

// Footprint describes the disk space that the table's chunks use in the cache. Package pipeline uses it to check
// that a sampling order stays within the cache size limit. It returns nil unless chunks are fetched and evicted
// while the table is read.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (t *Table) Footprint() footprint.Table { return t.footprint }
