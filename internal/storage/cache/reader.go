package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/cache/residency"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// newReader returns a reader for a dataset whose metadata is loaded. If shouldDecodeEagerly is true and the data fits
// in the cache, it decodes all chunks first. Otherwise each chunk is decoded on first use, or verified if it was
// cached before the last reboot.
func (d *dataset) newReader(ctx context.Context, opts Options, types []format.Column) (_ mapped.Reader, err error) {
	account, err := cachedir.OpenAccount(d.dir, opts.Size)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			account.Close()
		}
	}()
	inPlace, err := d.openInPlace(ctx, account, opts, types)
	if err != nil {
		return nil, err
	}
	if inPlace != nil {
		return completeTable{inPlace, d, account}, nil
	}
	whole, err := d.openAllChunks(opts.Read, cachedir.Checked)
	cached := whole != nil || allChunksSatisfy(d.dir, d.meta.Chunks, cachedir.Exists)
	overBudget := false
	isUnopened := whole == nil && err == nil
	if isUnopened && d.shouldDecodeEagerly(types) && d.cacheBytes() <= MaxEagerBytes {
		err = d.decodeMissingChunks(ctx, account, types)
		overBudget = !cached && account.Reserve(nil, cachedir.Idle) > 0
		if err == nil && !overBudget {
			// A chunk that cannot be checked counts as missing, and is decoded again.
			whole, err = d.openAllChunks(opts.Read, func(dir string) bool { return cachedir.Check(ctx, dir) == nil })
		}
	}
	if err != nil {
		return nil, err
	}
	if whole != nil {
		// A completeTable is never evicted, so all of them together may use only an eighth of the cache size limit.
		if all := account.KeepWhole(whole.ShardBytes()); all <= account.Budget(8*all).Bytes/8 {
			return completeTable{whole, d, account}, nil
		}
	}
	head, err := d.openChunk(chunkInfo{Dir: "columns", Rows: []int{0}}, opts.Read)
	if err != nil {
		if whole != nil {
			whole.Close()
		}
		return nil, d.attributeToSource(err)
	}
	if cached || whole != nil { // like a completeTable, a fully cached table stays usable after ctx is canceled
		ctx = context.WithoutCancel(ctx)
	}
	opts.Read.Shared = new(mapped.SharedSchema)
	cfg := (&store{dataset: d, ctx: ctx, account: account, types: types, opts: opts.Read}).residencyConfig()
	cfg.OverBudget = overBudget
	cfg.AnyOrder = cached || d.meta.Counted
	if whole != nil {
		cfg.Whole = newEvictableMapping(whole, account)
	}
	return &Lazy{residency.Open(ctx, cfg, head), d}, nil
}

// maxAlwaysMappedChunks is the largest number of chunks that openAllChunks maps without checking the process's limit
// on memory mappings.
const maxAlwaysMappedChunks = 256

// canMapAllChunks reports whether mapping all chunks, and the source files that they refer to, would stay within the
// process's limit on memory mappings.
func (d *dataset) canMapAllChunks() bool {
	files := 0
	for _, c := range d.meta.Chunks {
		files += len(c.Rows)
	}
	if d.opts.Format.Refs && d.folder == nil {
		files += len(d.meta.Chunks)
	}
	return mapped.CanMapAll(files)
}

// openChunk memory-maps a single decoded chunk for use in a Lazy table.
func (d *dataset) openChunk(chunk chunkInfo, opts mapped.Options) (*mapped.Table, error) {
	opts.InSparse = true
	return d.open([]chunkInfo{chunk}, opts)
}

// openAllChunks opens all chunks as one table. It returns nil if isIntact returns false for any chunk directory, or
// if the process has too few memory mappings left.
func (d *dataset) openAllChunks(opts mapped.Options, isIntact func(dir string) bool) (*mapped.Table, error) {
	if len(d.meta.Chunks) > maxAlwaysMappedChunks && !d.canMapAllChunks() || !allChunksSatisfy(d.dir, d.meta.Chunks, isIntact) {
		return nil, nil
	}
	t, err := d.open(d.meta.Chunks, opts)
	if errors.Is(err, fs.ErrNotExist) { // another process has removed a chunk
		return nil, nil
	}
	return t, d.attributeToSource(err)
}

// decodeMissingChunks verifies all chunks, and decodes those that are missing or corrupt. It decodes nothing unless
// they all fit in the cache.
func (d *dataset) decodeMissingChunks(ctx context.Context, account *cachedir.Account, types []format.Column) error {
	var missing []int
	all := cachedir.Claim{Dir: d.dir}
	for i, chunk := range d.meta.Chunks {
		if cachedir.Check(ctx, d.chunkDir(i)) != nil { // a chunk that cannot be checked is decoded again
			missing = append(missing, i)
			all.Bytes += chunk.Bytes
		}
	}
	if len(missing) == 0 || account.Reserve([]cachedir.Claim{all}, cachedir.Idle) > 0 {
		return nil
	}
	err := d.decodeAll(ctx, missing, types)
	account.InvalidateUsage()
	account.Settle(all.Dir, 0, false)
	if err != nil && !fault.Is(err, syscall.ENOSPC) { // ENOSPC means that the size was underestimated
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}
