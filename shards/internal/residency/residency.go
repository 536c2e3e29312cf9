package residency

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/footprint"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// Config describes a data set in the cache.
type Config struct {
	Name   string  // for messages
	Shards int     // the number of shards that orders see, for messages
	Chunks []Chunk // at least one

	Store   Store
	Account Account // the table closes it

	// Whole has all chunks, if they are mapped already. The table closes it.
	Whole *Mapping
	// OverBudget says that the cache may exceed its budget already.
	OverBudget bool
	// AnyOrder makes Follow accept an order whose working set exceeds the budget.
	AnyOrder bool

	Process  *Process
	Pipeline *Pipeline
	// Workers is the most chunks like these that the pipeline loads at a time.
	Workers int
	// MaxMappings returns the most memory mappings that the chunks of the process may have now.
	MaxMappings func() int64
}

// Chunk describes a chunk before it is loaded.
type Chunk = footprint.Chunk

// Store holds the chunks of a data set. Several goroutines use it at once.
type Store interface {
	// Load decodes a chunk unless it is on disk, and maps it. No process may remove the chunk
	// until the mapping is closed. The error wraps syscall.ENOSPC if the disk is full, or has
	// less than the estimated bytes free. It wraps ErrRoomLost if the chunk needs room again.
	Load(ctx context.Context, chunk int, estimate int64) (*Mapping, error)
	// MapAll maps all chunks as one table. It decodes nothing.
	MapAll() (*Mapping, error)
	// Size returns the bytes that a chunk takes on disk now.
	Size(chunk int) int64
	// StartWait reports that a reader waits for chunks, until end is called.
	StartWait() (end func())
	// Warn passes a warning to the user. It drops repeated ones.
	Warn(message string)
}

// ErrRoomLost means that another account had reserved the room of a chunk, and has given it up.
var ErrRoomLost = errors.New("cannot cache the data: its disk space had been reserved by another reader of the cache, " +
	"which has since released that space")

// Mapping is one chunk, or all of them, mapped into memory.
type Mapping struct {
	Table *mapped.Table
	Bytes int64 // that are mapped, including the files that the rows refer to
	Count int64 // of the system's memory mappings
	Close func() error
}

// Account is a table's share of the cache's budget. [cachedir.Account] implements it, and
// documents the methods.
type Account interface {
	Budget(enough int64) cachedir.Budget
	Reserve(claims []cachedir.Claim, urgency cachedir.Urgency) (lacking int64)
	Withdraw()
	Settle(dir string, bytes int64, held bool) (paid, over bool)
	Release(dir string, bytes int64, remove bool)
	Demand() cachedir.Demand
	Demanded() <-chan struct{}
	Recount()
	Close()
}
