package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/timing"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Workers returns how many parts of a data set are read at the same time: one for each core, and
// more if small parts lie far away, since these take longer to fetch than to decode. bytes is the
// size of all.
func Workers(path string, parts int, bytes int64) int {
	cores := runtime.GOMAXPROCS(0)
	if !source.IsRemote(path) {
		return cores
	}
	size := max(1, bytes/int64(max(1, parts)))
	return max(cores, int(min(32, 256<<20/size)))
}

// decodeAll decodes some parts on all cores.
func (d *dataset) decodeAll(ctx context.Context, parts []int, types []format.Column) error {
	if len(parts) == 0 {
		return nil
	}
	defer timing.Add(ctx, timing.Opening, time.Now())
	var rows, done atomic.Int64
	report := func(waiting string) {
		d.progress(Progress{d.path, int(done.Load()), len(parts), int(rows.Load()), waiting})
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(Workers(d.path, len(d.about.Parts), d.bytes()))
	first := rand.IntN(len(parts) + 1) // so that several processes decode different parts
	for _, i := range slices.Concat(parts[first:], parts[:first]) {
		group.Go(func() error {
			err := d.decode(ctx, i, types, &rows, report)
			done.Add(1)
			report("")
			return err
		})
	}
	return group.Wait()
}

// decode decodes a part, unless it was decoded before. If another process is decoding
// it, decode waits for that. It calls report from time to time.
func (d *dataset) decode(ctx context.Context, i int, types []format.Column, rows *atomic.Int64, report func(waiting string)) error {
	defer timing.Add(ctx, timing.Filling, time.Now())
	if intact(d.partDir(i)) { // d.parts may need the network
		return nil
	}
	parts, err := d.parts()
	if err != nil {
		return err
	}
	dir, busy := d.partDir(i), filepath.Join(d.dir, fmt.Sprintf("lock-%05d", i))
	for {
		if intact(dir) {
			return nil
		}
		err := d.claim()
		if err == nil {
			err = os.MkdirAll(busy, 0o777)
		}
		if err == nil {
			err = atomicdir.TryLock(busy)
		}
		if err == nil || errors.Is(err, errors.ErrUnsupported) { // without locks, several processes may decode it
			break
		}
		if errors.Is(err, atomicdir.ErrBusy) {
			report(err.Error())
		} else if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) { // the other process has just removed it
			return err
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	defer atomicdir.RemoveLocked(busy)
	if intact(dir) { // another process has just finished
		return nil
	}
	if err := cachedir.RemovePart(dir); err != nil { // if it is damaged
		return err
	}
	return decode(ctx, parts[i], dir, types, d.wanted, rows)
}
