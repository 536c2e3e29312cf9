package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
)

// load finds the columns of the files, and their numbers of rows. If only the rows tell these, it
// reads all new files. One process of a machine does that, and the others wait.
func (d *dataset) load(ctx context.Context) error {
	if x := d.opts.indexer; x != nil {
		x.last = &scan{dataset: d, log: x.log}
		return x.last.run(ctx)
	}
	unread := d.read(ctx)
	if unread == nil {
		return nil
	}
	account, err := cachedir.OpenAccount(d.dir, d.opts.Size)
	if err != nil {
		return err
	}
	defer account.Close()
	err = d.loadLocked(ctx, account)
	if err != nil && errors.Is(unread, cachedir.ErrDamaged) {
		err = d.unrepaired(unread, err)
	}
	if err != nil {
		return fmt.Errorf("shards: %w", d.advise(err))
	}
	return nil
}

// loadLocked takes the lock of the scan, and prepares the entry unless another process has just done so.
func (d *dataset) loadLocked(ctx context.Context, account *cachedir.Account) error {
	unlock, err := lock(ctx, filepath.Join(d.dir, "lock-scan"), d.claim, func(why string) { d.report(progress.Report{Source: d.path, Waiting: why}) })
	if err != nil {
		return err
	}
	defer unlock()
	for range 3 { // another process may remove what this one needs
		unread := d.read(ctx)
		if unread == nil {
			return nil
		}
		d.warnDamaged(unread)
		if err = d.prepare(ctx, account); err == nil {
			return nil
		} else if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return err
}
