package cache

import (
	"context"
	"fmt"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// openInPlace memory-maps flat token files directly, since decoding would only copy them. The cache entry then stores
// the shard boundaries but no rows. openInPlace returns nil if the data has to be decoded.
func (d *dataset) openInPlace(ctx context.Context, account *cachedir.Account, opts Options, types []format.Column) (*mapped.Table, error) {
	isTokens := d.format.Takes&format.TakesTokens != 0 && len(types) == 1 && types[0].Name == format.TokenColumn && !types[0].Ragged()
	if !isTokens || d.isRemote() {
		return nil, nil
	}
	optionsNeedDecoding := opts.CopyFiles || opts.ConvertsColumns() || opts.Read.Checksums
	if optionsNeedDecoding || !d.filesMatchIndex(ctx) {
		return nil, nil
	}
	if d.shouldCacheMountedTokens(ctx, account) {
		return nil, nil
	}
	parts, err := d.partsBetween(ctx, d.meta.Chunks[0].First, d.meta.Chunks[len(d.meta.Chunks)-1].Last)
	if _, isMissing := source.MissingFile(err); isMissing { // fall back to decoding on demand, which tolerates a missing file
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	files := mapped.Files{Indexes: manifest.NewSet()}
	rows := 0
	for _, p := range parts {
		if p.Raw == nil || p.Raw.Field.Type != types[0].Type {
			return nil, nil
		}
		if p.Continues {
			continue
		}
		files.Names = append(files.Names, p.Raw.File.Name)
		files.Raw = append(files.Raw, *p.Raw)
		files.Indexes.ByDir[slashpath.Dir(p.Raw.File.Name)] = nil // prevents a search for a manifest
		rows += p.Raw.Rows
	}
	if rows != sum(d.meta.Shards) {
		return nil, d.fileChangedError(d.path, "the number of rows has changed")
	}
	opts.Read.Notes = d.notes
	t, err := mapped.Open(ctx, files, opts.Read)
	if fault.Is(err, syscall.ENODEV) { // the file system can't map files
		return nil, nil
	}
	return t, err
}

// shouldCacheMountedTokens reports whether token files should be decoded into the cache because their mount is slow
// to read in place. Cached rows outlive the process, so the mount must report modification times that reveal changes.
// The cache must also be writable and large enough.
func (d *dataset) shouldCacheMountedTokens(ctx context.Context, account *cachedir.Account) bool {
	first := d.groupName(0)
	if !source.MountOf(ctx, first).Copy || source.HasUnknownTime(ctx, first) {
		return false
	}
	return account.HasSpaceFor(d.cacheBytes()) && cachedir.CheckWritable(d.root) == nil // otherwise the files are read in place
}

// filesMatchIndex reports whether every file has the size and modification time recorded in the index. It returns
// true if there is no index. A file that differs can only be verified by reading it in full, which is best left to
// decoding on demand.
func (d *dataset) filesMatchIndex(ctx context.Context) bool {
	requests := inflight.FromContext(ctx)
	check := func(ctx context.Context, i int) error {
		files, err := d.filesByNumber(ctx, []int{i})
		if err != nil {
			return err
		}
		return requests.Do(ctx, files[0].Name, 0, func() error { return source.CheckUnchanged(files[0]) })
	}
	return d.index == nil || requests.For(ctx, d.numFiles(), 1, check) == nil
}
