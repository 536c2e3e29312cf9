package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/storage/cache/residency"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// process tracks the memory mappings and running loads of all tables in this process.
var process residency.Process

// pipelines holds, for each data pipeline, the limit on concurrent chunk loads that its tables share.
var pipelines = inflight.NewLocal(func(context.Context) *residency.Pipeline { return new(residency.Pipeline) })

// store implements residency.Store on top of a dataset's cache entry.
type store struct {
	dataset *dataset
	ctx     context.Context // carries the progress monitor
	account *cachedir.Account
	types   []format.Column
	opts    mapped.Options
}

// Load implements residency.Store.
func (s *store) Load(ctx context.Context, i int, estimate int64) (*residency.Mapping, error) {
	var t *mapped.Table
	var err error
	for range 3 { // retry, because the user may delete the chunk
		// The protection lasts until the chunk is mapped and pinned.
		defer cachedir.ProtectChunk(ctx, s.dataset.chunkDir(i))()
		t, err = s.decodeAndOpen(ctx, i, estimate)
		if !errors.Is(err, fs.ErrNotExist) || isLost(err) {
			break
		}
	}
	if err != nil {
		return nil, s.dataset.attributeToSource(err)
	}
	chunk := &s.dataset.meta.Chunks[i]
	if want := sum(chunk.Rows); t.Len() != want {
		return nil, errors.Join(fmt.Errorf("shards: file %s was changed after it was opened: found %d rows, expected %d",
			chunk.Name, t.Len(), want), t.Close())
	}
	unpin := cachedir.PinChunk(s.dataset.chunkDir(i))
	m := newMapping(t)
	m.Count++ // the pin counts as a mapping too
	m.Close = func() error {
		defer unpin()
		return t.Close()
	}
	return m, nil
}

func (s *store) decodeAndOpen(ctx context.Context, i int, estimate int64) (*mapped.Table, error) {
	d := s.dataset
	if free, _ := cachedir.DiskFree(d.root); free < estimate && !cachedir.Exists(d.chunkDir(i)) {
		return nil, fmt.Errorf("shards: %w", d.addDiskFullAdvice(syscall.ENOSPC))
	}
	ensureReserved := func() bool { return s.account.EnsureReserved(cachedir.Claim{Dir: d.chunkDir(i), Bytes: estimate}) }
	waited := false
	err := d.decode(ctx, i, s.types, new(atomic.Int64), ensureReserved, func(why string) {
		waited = true
		source.ReportWait(ctx, why)
	})
	if waited {
		source.ReportWait(ctx, "")
	}
	if err != nil {
		return nil, fmt.Errorf("shards: %w", d.addDiskFullAdvice(err))
	}
	if _, err := os.Stat(d.metadataFile()); err != nil { // the entry was deleted; restore it so that later runs find this chunk
		_ = d.writeMetadata(ctx, s.types)
	}
	return d.openChunk(d.meta.Chunks[i], s.opts)
}

// MapAll implements residency.Store.
func (s *store) MapAll() (*residency.Mapping, error) {
	if !s.dataset.canMapAllChunks() {
		return nil, mmap.ErrFull
	}
	t, err := s.dataset.open(s.dataset.meta.Chunks, s.opts)
	if err != nil {
		return nil, err
	}
	return newMapping(t), nil
}

// Size implements residency.Store.
func (s *store) Size(i int) int64 { return cachedir.ChunkSize(s.dataset.chunkDir(i)) }

// StartWait implements residency.Store.
func (s *store) StartWait() (end func()) { return progress.StartWait(s.ctx) }

// Warn implements residency.Store.
func (s *store) Warn(message string) { s.dataset.notes.Warn(message) }

func newMapping(t *mapped.Table) *residency.Mapping {
	count := int64(len(t.Rows()))
	if t.Bytes() > t.ShardBytes() { // each shard also maps the source file that it refers to
		count *= 2
	}
	return &residency.Mapping{Table: t, Bytes: t.Bytes(), Count: count, Close: t.Close}
}

// newEvictableMapping wraps a table of all chunks, which Account.KeepWhole protects from eviction, so that other
// tables can request its disk space. Closing the mapping lifts the protection.
func newEvictableMapping(table *mapped.Table, account *cachedir.Account) *residency.Mapping {
	bytes := table.ShardBytes()
	account.Hold(bytes)
	m := newMapping(table)
	m.Close = func() error {
		err := table.Close()
		account.KeepWhole(0)
		account.InvalidateUsage() // let other tables find the chunks to evict
		account.Hold(-bytes)
		return err
	}
	return m
}

// residencyConfig returns the configuration for loading the dataset's chunks on demand.
func (s *store) residencyConfig() residency.Config {
	d := s.dataset
	chunks := make([]residency.Chunk, len(d.meta.Chunks))
	for i, c := range d.meta.Chunks {
		chunks[i] = residency.Chunk{Dir: d.chunkDir(i), Rows: sum(c.Rows), Bytes: c.Bytes}
	}
	return residency.Config{
		Name:        d.path,
		Shards:      len(d.meta.Units),
		Chunks:      chunks,
		Store:       s,
		Account:     s.account,
		Process:     &process,
		Pipeline:    pipelines.Get(s.ctx),
		Workers:     min(d.workers(), max(1, disk.MaxOpen()/32)), // each load uses several file descriptors
		MaxMappings: mapped.MaxSubtableMappings,
	}
}
