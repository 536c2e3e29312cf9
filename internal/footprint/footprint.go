// Package footprint computes how much of the cache some steps need at a time. A table knows the
// sizes of its chunks, but only a pipeline knows the other sources, the other ranks and the order.
package footprint

import "github.com/shardfeed/shardfeed/internal/files/cachedir"

// Table is a table whose chunks are fetched and evicted while it is read.
type Table interface {
	// Chunks returns the chunks in the order of their rows, with the best estimates so far.
	Chunks() []Chunk
	// Complete reports whether all chunks are open, so that the table needs no more room.
	Complete() bool
	// Budget is cachedir.Account.Budget.
	Budget(enough int64) cachedir.Budget
	// Peers returns how many other tables of the machine have the same data open.
	Peers() int
	// OnShortage makes the table call warn, in place of its own warnings about a small cache.
	// It may call it often, and warn may call the methods above.
	OnShortage(warn func(problem string))
}

// Chunk is a run of rows that the cache fetches and evicts as one.
type Chunk struct {
	Dir   string // identifies it in the cache
	Rows  int
	Bytes int64 // an estimate of its size on disk
}

// Slow is the problem of a cache that evicts chunks before they are read to their end.
const Slow = "reading is slow because the cache is too small for the shards that this machine reads concurrently"

// Refusal is the error of a table whose first steps don't fit into the cache.
type Refusal struct{ Problem, Advice string }

// Error returns the problem with the advice.
func (r *Refusal) Error() string { return r.Problem + ": " + r.Advice }
