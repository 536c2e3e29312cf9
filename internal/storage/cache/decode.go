package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/cache/residency"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
)

// Workers returns how many chunks of the dataset at path to read concurrently, given the number of chunks and their
// total size. The default is one per core. Small chunks in an object store or on a slow mount get more workers,
// because fetching them takes longer than decoding them.
func Workers(ctx context.Context, path string, chunks int, bytes int64) int {
	share := cores.FromContext(ctx)
	if !source.IsRemote(path) && !inflight.FromContext(ctx).Slow() {
		return share
	}
	size := max(1, bytes/int64(max(1, chunks)))
	return max(share, int(min(32, 256<<20/size)))
}

func (d *dataset) workers() int {
	return Workers(d.ctx, d.sourceDir(), len(d.meta.Chunks), d.cacheBytes())
}

// decodeAll decodes the given chunks into the cache in parallel.
func (d *dataset) decodeAll(ctx context.Context, chunks []int, types []format.Column) error {
	first := rand.IntN(len(chunks) + 1) // start at random, so that concurrent processes decode different chunks
	return d.forEachChunk(ctx, slices.Concat(chunks[first:], chunks[:first]), func(ctx context.Context, i int, rows *atomic.Int64, report func(string)) error {
		if err := d.decode(ctx, i, types, rows, nil, report); !isLost(err) { // a missing file is an error only once its rows are read
			return err
		}
		return nil
	})
}

// forEachChunk calls read in parallel for each index in chunks, and reports progress. read should add the number of
// rows it reads to rows, and call report with a reason whenever it has to wait.
func (d *dataset) forEachChunk(
	ctx context.Context, chunks []int,
	read func(ctx context.Context, i int, rows *atomic.Int64, report func(waiting string)) error,
) error {
	if len(chunks) == 0 {
		return nil
	}
	defer timing.Start(ctx, timing.Opening).Stop()
	var rows, done atomic.Int64
	report := func(waiting string) {
		d.report(progress.Report{Source: d.path, Done: int(done.Load()), Parts: len(chunks), Rows: int(rows.Load()), Waiting: waiting})
	}
	size := func(k int) int64 { return cmp.Or(d.meta.Chunks[chunks[k]].Input, d.meta.Chunks[chunks[k]].Bytes) }
	return progress.ForEach(ctx, len(chunks), d.workers(), nil, size, func(ctx context.Context, k int) error {
		err := read(ctx, chunks[k], &rows, report)
		done.Add(1)
		report("")
		return err
	})
}

// decode decodes chunk i into the cache, unless an intact copy is already there. If another process is decoding the
// chunk, decode waits for it, and periodically calls onWait, which may be nil.
//
// ensureReserved renews the chunk's reservation of disk space, and reports whether it succeeded. It is nil if the
// caller has reserved all of its space in advance.
func (d *dataset) decode(
	ctx context.Context, i int, types []format.Column, rows *atomic.Int64, ensureReserved func() bool, onWait func(why string),
) error {
	defer timing.Start(ctx, timing.Filling).Stop()
	check := func() error {
		err := cachedir.Check(ctx, d.chunkDir(i))
		if errors.Is(err, cachedir.ErrDamaged) {
			d.corruptChunks.Store(i, err)
		}
		return err
	}
	lock := d.newLock("lock-"+slashpath.Dir(d.meta.Chunks[i].Dir), onWait)
	err := cachedir.Ensure(ctx, lock, check, func(checkErr error) error {
		if ensureReserved != nil && !ensureReserved() {
			return residency.ErrReservationLost
		}
		if err := d.discard(ctx, d.chunkDir(i), checkErr); err != nil {
			return err
		}
		return d.writeChunk(ctx, i, types, rows)
	})
	if err == nil {
		d.corruptChunks.Delete(i)
		return nil
	}
	err = d.wrapIfLost(ctx, i, err)
	if damage, ok := d.corruptChunks.Load(i); ok && ctx.Err() == nil { // an earlier call may have removed the chunk
		return d.rebuildError(damage.(error), err)
	}
	return err
}

// writeChunk reads chunk i from the source files, and writes it to the cache with the given column types.
func (d *dataset) writeChunk(ctx context.Context, i int, types []format.Column, rows *atomic.Int64) error {
	parts, err := d.chunkParts(ctx, i)
	if err != nil {
		return err
	}
	ctx, end := progress.StartTask(ctx, inputBytes(parts...))
	defer end()
	decoder := d.newDecoder(i, types)
	decoder.Validate = d.chunkValidator(sum(d.meta.Chunks[i].Rows), types)
	return decoder.Run(ctx, parts.WithTypes(types).Concat(func(int) {}), rows)
}

// chunkValidator returns a function that checks that a decoded chunk has the expected row count and column types.
func (d *dataset) chunkValidator(rows int, types []format.Column) func(*decode.Decoder) error {
	return func(got *decode.Decoder) error {
		if sum(got.Shards) != rows {
			return d.fileChangedError(got.Name, fmt.Sprintf("found %d rows instead of %d", sum(got.Shards), rows))
		}
		for k, c := range format.FromStored(format.ToStored(got.Types)) {
			if d.wanted.Has(c.Name) && (k >= len(types) || !decode.SameType(&c, &types[k])) {
				return d.fileChangedError(got.Name, fmt.Sprintf("found unexpected column %q of type %v", c.Name, c))
			}
		}
		return nil
	}
}

// newDecoder returns a decoder that writes chunk i with the given column types.
func (d *dataset) newDecoder(i int, types []format.Column) *decode.Decoder {
	return &decode.Decoder{Dir: d.chunkDir(i), Key: d.chunkKey(i), Types: types, Wanted: d.wanted}
}

// inputBytes estimates how many bytes must be read from the source files to decode parts.
func inputBytes(parts ...format.Part) (n int64) {
	for _, p := range parts {
		n += cmp.Or(p.Input, p.Bytes-p.Skipped)
	}
	return n
}
