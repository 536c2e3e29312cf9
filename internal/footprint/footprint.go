// Package footprint estimates the peak cache space that a sequence of training steps needs. It connects tables, which
// know the sizes of their chunks, with the pipeline, which knows the other sources, the other ranks and the sampling
// order.
package footprint

import "github.com/shardfeed/shardfeed/internal/files/cachedir"

// Table is a dataset whose chunks are fetched into the cache and evicted as it is read.
type Table interface {
	// Chunks returns the chunks in row order, with the current size estimates.
	Chunks() []Chunk
	// Complete reports whether all chunks are open, so that the table needs no more disk space.
	Complete() bool
	// Budget returns the maximum size of the cache. See cachedir.Account.Budget.
	Budget(enough int64) cachedir.Budget
	// Peers returns the number of other tables on this machine that have the same data open.
	Peers() int
	// OnShortage makes the table call warn instead of issuing its usual warnings about a small cache. warn may be
	// called often, and may call the methods above.
	OnShortage(warn func(problem string))
}

// Chunk is a range of rows that the cache fetches and evicts together.
type Chunk struct {
	Dir   string // the chunk's cache directory, which identifies it
	Rows  int
	Bytes int64 // estimated size on disk
}

// Slow is the warning for a cache that evicts chunks before they have been fully read.
const Slow = "reading is slow because the cache is too small for the shards that this machine reads concurrently"

// CacheTooSmallError reports that the data for a table's first steps does not fit in the cache.
type CacheTooSmallError struct{ Problem, Advice string }

// Error returns the problem, followed by the advice.
func (r *CacheTooSmallError) Error() string { return r.Problem + ": " + r.Advice }
