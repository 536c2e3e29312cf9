package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/residency"
)

// reader returns the table of a loaded data set. If the data set is eager, it first decodes all
// chunks, provided that they have room. Otherwise each chunk is decoded when it is first needed, or
// checked if the machine was rebooted.
func (d *dataset) reader(ctx context.Context, opts Options, types []format.Column) (_ mapped.Reader, err error) {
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
	whole, err := d.openWhole(opts.Read, cachedir.Checked)
	cached := whole != nil || allChunks(d.dir, d.meta.Chunks, cachedir.Exists)
	over := false
	if whole == nil && err == nil && d.eager(types) && d.bytes() <= Small {
		err = d.fill(ctx, account, types)
		over = !cached && account.Reserve(nil, cachedir.Idle) > 0
		if err == nil && !over {
			whole, err = d.openWhole(opts.Read, func(dir string) bool { return cachedir.Check(ctx, dir) == nil })
		}
	}
	if err != nil {
		return nil, err
	}
	if whole != nil {
		// A complete table never gives room to others, so together they get only an eighth of the budget.
		if all := account.KeepWhole(whole.ShardBytes()); all <= account.Budget(8*all).Bytes/8 {
			return completeTable{whole, d, account}, nil
		}
	}
	head, err := d.openChunk(chunkInfo{Dir: "columns", Rows: []int{0}}, opts.Read)
	if err != nil {
		if whole != nil {
			whole.Close()
		}
		return nil, d.explain(err)
	}
	if cached || whole != nil { // like a complete table, it outlasts the context
		ctx = context.WithoutCancel(ctx)
	}
	cfg := (&store{set: d, ctx: ctx, account: account, types: types, opts: opts.Read}).residencyConfig()
	cfg.OverBudget = over
	cfg.AnyOrder = cached || d.meta.Counted
	if whole != nil {
		cfg.Whole = evictable(whole, account)
	}
	return &Lazy{residency.Open(ctx, cfg, head), d}, nil
}

// fewChunks is the number of chunks up to which a table is opened whole in any process.
const fewChunks = 256

// fitsMappings reports whether the process can map all chunks, and the files that they refer to.
func (d *dataset) fitsMappings() bool {
	files := 0
	for _, c := range d.meta.Chunks {
		files += len(c.Rows)
	}
	if d.opts.Format.Refs && d.folder == nil {
		files += len(d.meta.Chunks)
	}
	return mapped.Fits(files)
}

// openChunk opens a chunk of a Lazy table.
func (d *dataset) openChunk(chunk chunkInfo, opts mapped.Options) (*mapped.Table, error) {
	opts.InSparse = true
	return d.open([]chunkInfo{chunk}, opts)
}

// openWhole opens all chunks as one table. It returns nil unless intact is true of each, or if the
// process is short of mappings.
func (d *dataset) openWhole(opts mapped.Options, intact func(dir string) bool) (*mapped.Table, error) {
	if len(d.meta.Chunks) > fewChunks && !d.fitsMappings() || !allChunks(d.dir, d.meta.Chunks, intact) {
		return nil, nil
	}
	t, err := d.open(d.meta.Chunks, opts)
	if errors.Is(err, fs.ErrNotExist) { // another process has removed one
		return nil, nil
	}
	return t, d.explain(err)
}

// fill checks the chunks, and decodes the missing and damaged ones, if all have room.
func (d *dataset) fill(ctx context.Context, account *cachedir.Account, types []format.Column) error {
	var missing []int
	all := cachedir.Claim{Dir: d.dir}
	for i, chunk := range d.meta.Chunks {
		if cachedir.Check(ctx, d.chunkDir(i)) != nil {
			missing = append(missing, i)
			all.Bytes += chunk.Bytes
		}
	}
	if len(missing) == 0 || account.Reserve([]cachedir.Claim{all}, cachedir.Idle) > 0 {
		return nil
	}
	err := d.decodeAll(ctx, missing, types)
	account.Recount()
	account.Settle(all.Dir, 0, false)
	if err != nil && !errors.Is(err, syscall.ENOSPC) { // the data is larger than it seemed
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}
