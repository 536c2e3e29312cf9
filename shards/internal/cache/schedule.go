package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/timing"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Workers returns how many chunks of a data set are read at the same time: one for each core, and
// more if small chunks lie far away, since these take longer to fetch than to decode. bytes is the
// size of all.
func Workers(path string, parts int, bytes int64) int {
	cores := runtime.GOMAXPROCS(0)
	if !source.IsRemote(path) {
		return cores
	}
	size := max(1, bytes/int64(max(1, parts)))
	return max(cores, int(min(32, 256<<20/size)))
}

func (d *dataset) workers() int { return Workers(d.where(), len(d.meta.Chunks), d.bytes()) }

// decodeAll decodes some chunks on all cores.
func (d *dataset) decodeAll(ctx context.Context, parts []int, types []format.Column) error {
	first := rand.IntN(len(parts) + 1) // so that several processes decode different chunks
	return d.forEachChunk(ctx, slices.Concat(parts[first:], parts[:first]), func(ctx context.Context, i int, rows *atomic.Int64, report func(string)) error {
		return d.decode(ctx, i, types, rows, report)
	})
}

// forEachChunk calls read for some chunks on all cores, and reports the progress.
func (d *dataset) forEachChunk(ctx context.Context, parts []int, read func(ctx context.Context, i int, rows *atomic.Int64, report func(waiting string)) error) error {
	if len(parts) == 0 {
		return nil
	}
	defer timing.Add(ctx, timing.Opening, time.Now())
	var rows, done atomic.Int64
	report := func(waiting string) {
		d.report(progress.Report{Source: d.path, Done: int(done.Load()), Parts: len(parts), Rows: int(rows.Load()), Waiting: waiting})
	}
	size := func(k int) int64 { return cmp.Or(d.meta.Chunks[parts[k]].Input, d.meta.Chunks[parts[k]].Bytes) }
	return progress.ForEach(ctx, len(parts), d.workers(), size, func(ctx context.Context, k int) error {
		err := read(ctx, parts[k], &rows, report)
		done.Add(1)
		report("")
		return err
	})
}

// decode decodes a chunk, unless the cache has it whole. If another table or process is decoding
// it, decode waits for that, and calls report from time to time.
func (d *dataset) decode(ctx context.Context, i int, types []format.Column, rows *atomic.Int64, report func(waiting string)) error {
	defer timing.Add(ctx, timing.Filling, time.Now())
	err := cachedir.Check(ctx, d.chunkDir(i))
	if errors.Is(err, cachedir.ErrDamaged) {
		d.damaged.Store(i, err)
	}
	if err != nil {
		err = d.decodeLocked(ctx, i, types, rows, report)
	}
	if err == nil {
		d.damaged.Delete(i)
	} else if damage, ok := d.damaged.Load(i); ok && ctx.Err() == nil { // an earlier call may have removed the chunk
		err = d.unrepaired(damage.(error), err)
	}
	return err
}

// decodeLocked takes the lock of a chunk, and decodes it unless another process has just done so.
func (d *dataset) decodeLocked(ctx context.Context, i int, types []format.Column, rows *atomic.Int64, report func(waiting string)) error {
	unlock, err := lock(ctx, filepath.Join(d.dir, "lock-"+filepath.Dir(d.meta.Chunks[i].Dir)), d.claim, report)
	if err != nil {
		return err
	}
	defer unlock()
	refusal := cachedir.Check(ctx, d.chunkDir(i))
	if refusal == nil {
		return nil
	}
	if err := d.discard(ctx, d.chunkDir(i), refusal); err != nil {
		return err
	}
	parts, err := d.partsOf(ctx, i)
	if err != nil {
		return err
	}
	ctx, end := progress.StartTask(ctx, inputOf(parts...))
	defer end()
	decoder := d.decoder(i, types)
	decoder.Accept = d.expect(sum(d.meta.Chunks[i].Rows), types)
	return decoder.Run(ctx, parts.Typed(types).InOrder(func(int) {}), rows)
}

// expect returns a function that refuses a chunk that has other rows or columns.
func (d *dataset) expect(rows int, types []format.Column) func(*decode.Decoder) error {
	return func(got *decode.Decoder) error {
		if sum(got.Shards) != rows {
			return d.differs(got.Name, fmt.Sprintf("%d rows instead of %d", sum(got.Shards), rows))
		}
		for k, c := range format.Restore(format.Store(got.Types)) {
			if d.wanted.Has(c.Name) && (k >= len(types) || !decode.SameType(&c, &types[k])) {
				return d.differs(got.Name, fmt.Sprintf("a column %q of the type %v", c.Name, c))
			}
		}
		return nil
	}
}

// decoder returns the decoder of chunk i.
func (d *dataset) decoder(i int, types []format.Column) *decode.Decoder {
	return &decode.Decoder{Dir: d.chunkDir(i), Key: d.chunkKey(i), Types: types, Wanted: d.wanted}
}

// inputOf returns about how many bytes some parts take from their files.
func inputOf(parts ...format.Part) (n int64) {
	for _, p := range parts {
		n += cmp.Or(p.Input, p.Bytes-p.Skipped)
	}
	return n
}
