package inflight

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

const (
	fuseQueue  = 12           // the announcements that the kernel sends to a FUSE program at once, by default
	mostFaults = 64           // the goroutines for one Load
	shortPart  = 3 * pageSize // the most bytes that are fetched by page faults, which take a request for each page
)

// passQueue loads parts from a FUSE mount. There, announcements wait in a short queue, which gives 2,400 parts a second
// at 5 ms each. A page fault passes that queue if the file's read-ahead is off, but it brings only one page. So passQueue
// uses both ways. A short part is announced with its whole block while the queue has room, and else fetched by faults.
func (l *Limiter) passQueue(ctx context.Context, parts []part, block int) error {
	return parallel.For(ctx, len(parts), min(mostFaults, cap(l.slots)), func(ctx context.Context, i int) error {
		if err := l.acquire(ctx); err != nil {
			return err
		}
		defer l.release()
		p := parts[i]
		defer waitFor(ctx, p.file.Name).End()
		if len(p.bytes()) > shortPart {
			mmap.WillNeed(p.bytes())
		} else if trySend(l.queued) {
			defer func() { <-l.queued }()
			p = merged([]part{p}, block)[0] // the slot is held until all of it has come
			mmap.WillNeed(p.bytes())
		}
		mmap.Populate(p.bytes())
		return nil
	})
}
