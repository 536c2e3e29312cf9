package source

import (
	"context"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// footerEstimate tracks the typical footer size of a dataset's files, so that most footers can be fetched in one
// request.
type footerEstimate struct {
	firstRead   remote.Mutex // held while the first footer is read, so that other readers wait for its size
	typicalSize atomic.Int64
}

// Footer returns a suffix of a remote or mounted file that includes its entire footer. length computes the footer
// size from tail, which holds at least the last 1 KiB of the file, or all of a smaller file.
func Footer(ctx context.Context, f File, length func(tail []byte) int64) ([]byte, error) {
	r, err := Open(ctx, f)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	estimate, size := &sessionOf(ctx).footers, f.Size
	read := func(b []byte, off int64) error {
		if file, ok := r.(*remoteFile); ok {
			return file.readFull(b, off)
		}
		_, err := r.ReadAt(b, off)
		return err
	}
	if err := estimate.firstRead.Lock(ctx); err != nil {
		return nil, err
	}
	typical := estimate.typicalSize.Load()
	guess := max(typical+typical/4, min(size/256, 2*typical+8<<10))
	if typical == 0 {
		defer estimate.firstRead.Unlock()
		guess = min(max(size/64, 4<<10), 64<<10)
	} else {
		estimate.firstRead.Unlock()
	}
	tail := make([]byte, min(size, max(guess, 1<<10)))
	if err := read(tail, size-int64(len(tail))); err != nil {
		estimate.typicalSize.CompareAndSwap(0, 1) // let the waiting readers proceed in parallel instead of failing one by one
		return nil, err
	}
	footerSize := min(length(tail), size)
	estimate.typicalSize.Store(max(1, footerSize, typical-typical/16))
	if footerSize <= int64(len(tail)) {
		return tail, nil
	}
	start := make([]byte, footerSize-int64(len(tail)), footerSize)
	err = read(start, size-footerSize)
	return append(start, tail...), err
}
