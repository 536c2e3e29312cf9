package cache

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// openInPlace memory-maps flat token files directly, since decoding would only copy them. The entry of the cache then
// has no rows, and only records the shard boundaries. openInPlace returns nil if the data has to be decoded.
func (d *dataset) openInPlace(ctx context.Context, account *cachedir.Account, opts Options, types []format.Column) (*mapped.Table, error) {
	isTokens := d.format.Takes&format.TakesTokens != 0 && len(types) == 1 && types[0].Name == format.TokenColumn && !types[0].Ragged()
	if !isTokens || d.remote() || opts.CopyFiles || opts.Retype.Any() || opts.Read.Checksums || !d.isAsIndexed(ctx) {
		return nil, nil
	}
	if d.decodesMountedTokens(ctx, account) {
		return nil, nil
	}
	parts, err := d.partsBetween(ctx, d.meta.Chunks[0].First, d.meta.Chunks[len(d.meta.Chunks)-1].Last)
	if _, isMissing := source.Missing(err); isMissing { // decoding on demand can go on without a lost file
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
		files.Indexes.ByDir[filepath.Dir(p.Raw.File.Name)] = nil // so that none is looked for
		rows += p.Raw.Rows
	}
	if rows != sum(d.meta.Shards) {
		return nil, d.differs(d.path, "the number of rows has changed")
	}
	opts.Read.Warn = d.warn
	t, err := mapped.Open(ctx, files, opts.Read)
	if errors.Is(err, syscall.ENODEV) { // the file system can't map files
		return nil, nil
	}
	return t, err
}

// decodesMountedTokens reports whether token files are on a mount where decoding is faster than reading in place.
// Decoded rows outlast the run, so that needs files whose changes show in their modification times.
func (d *dataset) decodesMountedTokens(ctx context.Context, account *cachedir.Account) bool {
	first := d.nameOf(0)
	if !source.MountOf(ctx, first).Copy || source.HasUnknownTime(ctx, first) {
		return false
	}
	return account.HasRoomFor(d.bytes()) && cachedir.CheckWritable(d.root) == nil
}

// isAsIndexed reports whether all files have the sizes and times in their index, if there is one. Otherwise only
// reading all of a file shows that it fits, and decoding does that just for the files that are needed.
func (d *dataset) isAsIndexed(ctx context.Context) bool {
	requests := inflight.Of(ctx)
	check := func(ctx context.Context, i int) error {
		files, err := d.filesByNumber(ctx, []int{i})
		if err != nil {
			return err
		}
		return requests.Do(ctx, files[0].Name, 0, func() error { return source.Check(files[0]) })
	}
	return d.index == nil || requests.For(ctx, d.len(), 1, check) == nil
}
