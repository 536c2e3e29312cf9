package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// load reads the dataset's schema and row counts from the cache entry. If the entry is missing or corrupt, load scans
// the source files, which may mean reading every new file in full. Only one process per machine scans, while the
// others wait. The entry is protected from eviction until the table is open.
func (d *dataset) load(ctx context.Context) error {
	if x := d.opts.indexScan; x != nil {
		x.last = &scan{dataset: d, log: x.Log}
		return x.last.run(ctx)
	}
	account, err := cachedir.OpenAccount(d.dir, d.opts.Size)
	if err != nil {
		return err
	}
	d.opts.afterOpen(account.Close)
	d.opts.afterOpen(cachedir.ProtectEntry(ctx, d.dir))
	read := func() error { return d.loadMetadata(ctx) }
	readErr := read()
	if readErr == nil {
		return nil
	}
	lock := d.newLock("lock-scan", func(why string) { d.report(progress.Report{Source: d.path, Waiting: why}) })
	for range 3 { // retry, because the user may delete files in the meantime
		err = cachedir.Ensure(ctx, lock, read, func(readErr error) error {
			d.warnIfCorrupt(readErr)
			return d.buildEntry(ctx, account)
		})
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if err == nil {
		return nil
	}
	if errors.Is(readErr, cachedir.ErrDamaged) {
		err = d.rebuildError(readErr, err)
	}
	return fmt.Errorf("shards: %w", d.addDiskFullAdvice(err))
}

// newLock returns an inter-process lock with the given name inside the cache entry. onWait is called periodically
// while another process holds the lock.
func (d *dataset) newLock(name string, onWait func(why string)) cachedir.Lock {
	return cachedir.Lock{
		Dir:          slashpath.Join(d.dir, name),
		CreateParent: d.createEntry,
		Waiting:      onWait,
		Warn:         d.notes.Warn,
		Timeout:      d.opts.Timeout,
	}
}
