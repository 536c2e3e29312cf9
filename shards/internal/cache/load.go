package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
)

// load finds the columns of the files, and their numbers of rows. If only the rows tell these, it
// reads all new files. One process of a machine does that, and the others wait.
func (d *dataset) load(ctx context.Context) error {
	if x := d.opts.survey; x != nil {
		x.last = &scan{dataset: d, log: x.Log}
		return x.last.run(ctx)
	}
	read := func() error { return d.read(ctx) }
	readErr := read()
	if readErr == nil {
		return nil
	}
	account, err := cachedir.OpenAccount(d.dir, d.opts.Size)
	if err != nil {
		return err
	}
	defer account.Close()
	lock := d.lock("lock-scan", func(why string) { d.report(progress.Report{Source: d.path, Waiting: why}) })
	for range 3 { // another process may remove what this one needs
		err = cachedir.Ensure(ctx, lock, read, func(readErr error) error {
			d.warnDamaged(readErr)
			return d.prepare(ctx, account)
		})
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if err == nil {
		return nil
	}
	if errors.Is(readErr, cachedir.ErrDamaged) {
		err = d.unrepaired(readErr, err)
	}
	return fmt.Errorf("shards: %w", d.advise(err))
}

// lock returns a lock in the entry.
func (d *dataset) lock(name string, waiting func(why string)) cachedir.Lock {
	return cachedir.Lock{
		Dir:          filepath.Join(d.dir, name),
		CreateParent: d.createEntry,
		Waiting:      waiting,
		Warn:         func(message string) { d.warn([]string{message}) },
		Timeout:      d.opts.Timeout,
	}
}
