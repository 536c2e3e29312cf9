package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// reader returns the table of a loaded data set. If eager is set, it first decodes all chunks,
// provided that they are small and have room. Otherwise, chunks that must be checked again, as after
// a reboot, are checked when they are first needed.
func (d *dataset) reader(ctx context.Context, opts Options, eager bool) (_ mapped.Reader, err error) {
	account, err := cachedir.OpenAccount(d.dir, opts.Size)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			account.Close()
		}
	}()
	types, err := decode.ReadColumns(d.columnsDir())
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	whole, err := d.openWhole(opts.Read, cachedir.Checked)
	cached := whole != nil || allChunks(d.dir, d.meta.Chunks, cachedir.Exists)
	over := false
	if whole == nil && err == nil && eager && d.bytes() <= Small {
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
		// A complete table never gives room to others, so all of them get only a chunk of the budget.
		if all := account.KeepWhole(whole.ShardBytes()); all <= account.Budget(8*all)/8 {
			return complete{whole, d, account}, nil
		}
	}
	head, err := d.open([]chunkInfo{{Dir: "columns", Rows: []int{0}}}, opts.Read)
	if err != nil {
		if whole != nil {
			whole.Close()
		}
		return nil, d.explain(err)
	}
	if cached || whole != nil { // like a complete table, it outlasts the context
		ctx = context.WithoutCancel(ctx)
	}
	k := newKeeper(ctx, d, head, account)
	k.types, k.opts, k.over = types, opts.Read, over
	k.cached = cached
	if whole != nil {
		k.whole.Store(whole)
		k.wholeBytes = whole.ShardBytes()
		account.Hold(k.wholeBytes)
	}
	var running sync.WaitGroup
	running.Go(k.run)
	return &Lazy{Sparse: k.sparse, pieces: k.pieces, account: account, close: sync.OnceValue(func() error {
		k.cancel() // calls of Read may wait for a piece
		err := k.sparse.Close()
		running.Wait()
		return errors.Join(err, k.close())
	})}, nil
}

// openWhole opens all chunks as one table. It returns nil unless intact is true of each.
func (d *dataset) openWhole(opts mapped.Options, intact func(dir string) bool) (*mapped.Table, error) {
	if !allChunks(d.dir, d.meta.Chunks, intact) {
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
	for i, p := range d.meta.Chunks {
		if cachedir.Check(ctx, d.chunkDir(i)) != nil {
			missing = append(missing, i)
			all.Bytes += p.Bytes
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

// newKeeper returns a keeper without open pieces. head is a table without rows that has the columns.
func newKeeper(ctx context.Context, d *dataset, head *mapped.Table, account *cachedir.Account) *keeper {
	rows := make([]int, len(d.meta.Chunks))
	for i := range rows {
		for _, n := range d.meta.Chunks[i].Rows {
			rows[i] += n
		}
	}
	p := &pieces{set: d, parts: mapped.NewParts(rows), users: make([]atomic.Int32, len(rows)), moved: make(chan struct{}, 1), calls: make(chan func(*keeper))}
	p.ctx, p.cancel = context.WithCancel(ctx)
	return &keeper{
		pieces:    p,
		sparse:    mapped.NewSparse(head, p.parts),
		account:   account,
		workers:   d.workers(),
		open:      map[int]*piece{},
		loading:   map[int][]*request{},
		finished:  make(chan func()),
		lookahead: lookahead{failed: map[int]bool{}},
		eviction:  eviction{maxMappings: int64(mapped.MaxFiles()) / 4 * 3},
	}
}
