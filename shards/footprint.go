package shards

import (
	"github.com/shardfeed/shardfeed/internal/footprint"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
)

// Footprint describes the room that the table takes in the cache. It returns nil unless shards are
// fetched and evicted while the table is read. It is plumbing for package pipeline.
func (t *Table) Footprint() footprint.Table {
	if lazy, ok := t.rows.(*cache.Lazy); ok {
		return lazy
	}
	return nil
}
