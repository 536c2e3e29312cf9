package source

import (
	"context"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// footers knows the size of the footers in a data set, so that one request can fetch the next.
type footers struct {
	first remote.Mutex // is held while no size is known
	usual atomic.Int64
}

// Footer returns the end of a remote or mounted file, with all of its footer. length returns the size of the
// footer from the file's last bytes, which are at least 1 KiB or all.
func Footer(ctx context.Context, f File, length func(tail []byte) int64) ([]byte, error) {
	r, err := Open(ctx, f)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	known, size := &settingsOf(ctx).footers, f.Size
	read := func(b []byte, off int64) error {
		if file, ok := r.(*remoteFile); ok {
			return file.readFull(b, off)
		}
		_, err := r.ReadAt(b, off)
		return err
	}
	if err := known.first.Lock(ctx); err != nil {
		return nil, err
	}
	usual := known.usual.Load()
	guess := max(usual+usual/4, min(size/256, 2*usual+8<<10))
	if usual == 0 {
		defer known.first.Unlock()
		guess = min(max(size/64, 4<<10), 64<<10)
	} else {
		known.first.Unlock()
	}
	tail := make([]byte, min(size, max(guess, 1<<10)))
	if err := read(tail, size-int64(len(tail))); err != nil {
		known.usual.CompareAndSwap(0, 1) // so that the others don't fail one at a time
		return nil, err
	}
	need := min(length(tail), size)
	known.usual.Store(max(1, need, usual-usual/16))
	if need <= int64(len(tail)) {
		return tail, nil
	}
	start := make([]byte, need-int64(len(tail)), need)
	err = read(start, size-need)
	return append(start, tail...), err
}
