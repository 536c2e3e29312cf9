package inflight

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

const (
	fuseQueueLen       = 12           // default limit on concurrent read-ahead requests to a FUSE daemon
	maxFaultGoroutines = 64           // maximum number of goroutines per Load
	maxFaultBytes      = 3 * pageSize // largest range to load through page faults, which cost one request per page
)

// prefetchFUSE loads byte ranges from a FUSE mount, using both MADV_WILLNEED and page faults.
//
// On FUSE, MADV_WILLNEED requests go through a short kernel queue, which limits throughput to 2,400 ranges per second
// at 5 ms each. A page fault bypasses the queue if read-ahead is off, but loads only one page. So a small range is
// expanded to blockSize and queued if the queue has space, and is faulted in otherwise. Large ranges are always
// queued.
func (l *Limiter) prefetchFUSE(ctx context.Context, ranges []byteRange, blockSize int) error {
	return parallel.For(ctx, len(ranges), min(maxFaultGoroutines, cap(l.slots)), func(ctx context.Context, i int) error {
		if err := l.acquire(ctx); err != nil {
			return err
		}
		defer l.release()
		p := ranges[i]
		defer beginWait(ctx, p.file.Name).End()
		if len(p.bytes()) > maxFaultBytes {
			mmap.WillNeed(p.bytes())
		} else if trySend(l.fuseSlots) {
			defer func() { <-l.fuseSlots }()
			p = coalesce([]byteRange{p}, blockSize)[0] // the slot is held until the whole block has been loaded
			mmap.WillNeed(p.bytes())
		}
		mmap.Populate(p.bytes())
		return nil
	})
}
