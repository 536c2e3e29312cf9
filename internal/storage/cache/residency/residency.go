package residency

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/footprint"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// Config describes a cached dataset, and the resource limits for loading its chunks.
type Config struct {
	Name   string  // dataset name, used in messages
	Shards int     // number of shards visible to sampling orders, used in messages
	Chunks []Chunk // must not be empty

	Store   Store
	Account Account // closed when the table is closed

	// Whole is an existing mapping of all chunks, or nil. The table takes ownership of it.
	Whole *Mapping
	// OverBudget is true if the cache might already be over its size limit.
	OverBudget bool
	// AnyOrder makes Follow accept a sampling order even if its working set exceeds the cache size limit.
	AnyOrder bool

	Process  *Process
	Pipeline *Pipeline
	// Workers is the maximum number of this dataset's chunks to load concurrently.
	Workers int
	// MaxMappings returns the current limit on memory mappings for all chunks in the process.
	MaxMappings func() int64
}

// Chunk describes a chunk before it is loaded.
type Chunk = footprint.Chunk

// Store provides access to a dataset's chunks. It must be safe for concurrent use.
type Store interface {
	// Load memory-maps a chunk, decoding it first if it is not on disk. No process may remove the chunk until the
	// mapping is closed. The error wraps syscall.ENOSPC if the disk is full or has fewer than estimate bytes free. It
	// wraps ErrReservationLost if space must be reserved again.
	Load(ctx context.Context, chunk int, estimate int64) (*Mapping, error)
	// MapAll maps all chunks as one table. It decodes nothing.
	MapAll() (*Mapping, error)
	// Size returns the current size of a chunk on disk, in bytes.
	Size(chunk int) int64
	// StartWait records that a reader is waiting for chunks, until end is called.
	StartWait() (end func())
	// Warn shows a warning to the user, suppressing duplicates.
	Warn(message string)
}

// ErrReservationLost indicates that a chunk's disk space was reserved by another account, which has since released
// it.
var ErrReservationLost = errors.New("cannot cache the data: its disk space had been reserved by another reader of the cache, " +
	"which has since released that space")

// Mapping is a memory-mapped table that contains either one chunk or all chunks of a dataset.
type Mapping struct {
	Table *mapped.Table
	Bytes int64 // mapped size, including source files that the rows refer to
	Count int64 // number of operating system memory mappings used
	Close func() error
}

// Account reserves and releases cache space on behalf of one table. See [cachedir.Account], which implements it, for
// the methods' documentation.
type Account interface {
	Budget(enough int64) cachedir.Budget
	Reserve(claims []cachedir.Claim, urgency cachedir.Urgency) (lacking int64)
	Withdraw()
	Settle(dir string, bytes int64, held bool) (paid, over bool)
	Release(dir string, bytes int64, remove bool)
	Demand() cachedir.Demand
	Demanded() <-chan struct{}
	InvalidateUsage()
	Close()
}
