package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
	"github.com/shardfeed/shardfeed/shards/internal/source/web"
)

// remoteFile implements Reader using HTTP range requests.
type remoteFile struct {
	ctx      context.Context
	close    func()
	settings *settings
	purpose  purpose
	server   remote.Server
	file     File
	host     *remote.Host
	latency  *latency
	buffer   readBuffer
	stored   *os.File    // a complete local copy to read instead, or nil
	gzipped  atomic.Bool // whether requests must accept gzip
}

func openRemote(ctx context.Context, s remote.Server, f File, p *latency) *remoteFile {
	alone := ctx.Value(settingsKey{}) == nil
	if alone {
		ctx = With(ctx, "", nil)
	}
	ctx, cancel := context.WithCancel(ctx)
	all := settingsOf(ctx)
	pinned := all.copies.acquire(f.key())
	r := &remoteFile{ctx: ctx, settings: all, purpose: purposeOf(ctx), server: s, file: f, host: remote.HostOf(ctx, f.Name), latency: p}
	r.stored = openStored(ctx, f)
	r.close = sync.OnceFunc(func() {
		cancel()
		if r.stored != nil {
			r.stored.Close()
		}
		all.copies.release(pinned)
		if alone {
			Release(ctx)
		}
	})
	return r
}

// reopen returns a new reader for the same file. Closing r also cancels the new reader, but not vice versa.
func (r *remoteFile) reopen() *remoteFile { return openRemote(r.ctx, r.server, r.file, r.latency) }

func (r *remoteFile) Close() error {
	r.close()
	return nil
}

func (r *remoteFile) ReadAt(b []byte, off int64) (n int, err error) {
	defer timing.Start(r.ctx, timing.Downloading).Stop()
	switch {
	case off < 0:
		return 0, fmt.Errorf("%s: cannot read at negative offset %d", r.file.Name, off)
	case r.ctx.Err() != nil:
		return 0, context.Cause(r.ctx)
	case len(b) == 0:
		return 0, nil
	case off >= r.file.Size:
		return 0, io.EOF
	}
	n = int(min(int64(len(b)), r.file.Size-off))
	if n < SmallRead && int64(n) < r.file.Size {
		err = r.buffer.read(r.ctx, b[:n], off, r.file.Size, r.readFull)
	} else {
		err = r.readFull(b[:n], off)
	}
	if err != nil {
		return 0, err
	} else if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// hasCachedRanges reports whether the range cache holds any of the file's data.
func (r *remoteFile) hasKept() bool {
	k := &r.settings.ranges
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.pieces[r.file.key()]) > 0
}

// readFull fills b with the data at offset off. It downloads any uncached ranges in parallel.
func (r *remoteFile) readFull(b []byte, off int64) error {
	if len(b) == 0 {
		return nil
	}
	if r.stored != nil {
		_, err := r.stored.ReadAt(b, off)
		return err
	}
	kept, key := &r.settings.ranges, r.file.key()
	keep := mayKeep(r.ctx) && (r.purpose == peeking || r.purpose == scanning && r.file.Size < maxCachedBytes)
	var requests []Span
	for _, s := range kept.read(key, b, off, r.purpose == using) {
		for at := s.Begin; at < s.End; at += RangeSize {
			requests = append(requests, Span{Begin: at, End: min(at+RangeSize, s.End)})
		}
	}
	var err error
	if len(requests) > 0 {
		err = parallel.For(r.ctx, len(requests), remote.RangesAtOnce, func(ctx context.Context, i int) error {
			s := requests[i]
			bytes := b[s.Begin-off : s.End-off]
			err := r.fetch(ctx, bytes, s.Begin)
			if err == nil && keep {
				kept.add(key, bytes, s.Begin, r.purpose == peeking)
			}
			return err
		})
	}
	if err == nil && int64(len(b)) == r.file.Size { // small files are always fetched whole
		err = CheckContent(b)
	}
	if err == nil {
		err = r.file.saw(b, off)
	}
	if err != nil {
		return failure(r.ctx, r.file.named(err))
	}
	return nil
}

// fetch downloads len(b) bytes at offset off into b. If the server ignores range requests, it reads from a temporary
// copy of the whole file. Requests for a file on a web server are serialized until the server is known to support
// ranges, because each response could be the entire file.
func (r *remoteFile) fetch(ctx context.Context, b []byte, off int64) error {
	c := r.settings.copies.acquire(r.file.key())
	defer r.settings.copies.release(c)
	for refused := false; ; refused = true {
		if err := c.Lock(ctx); err != nil {
			return err
		}
		if refused || c.file != nil {
			break
		}
		mayIgnoreRange := web.IsURL(r.file.Name) && !r.host.Ranges.Load()
		if mayIgnoreRange && int64(len(b)) < r.file.Size {
			break
		}
		c.Unlock()
		if err := r.hedged(ctx, b, off); !errors.Is(err, remote.ErrNoRanges) {
			return err
		}
	}
	defer c.Unlock()
	if c.file == nil {
		if err := r.fill(ctx, b, off, c); c.file == nil {
			return err
		}
	}
	_, err := c.file.ReadAt(b, off)
	return err
}

// downloadHedged downloads len(b) bytes at offset off into b. If the request stalls for much longer than a typical
// request takes, it sends a duplicate and uses whichever finishes first.
func (r *remoteFile) hedged(ctx context.Context, b []byte, off int64) error {
	start := time.Now()
	defer func() { r.latency.add(len(b), time.Since(start)) }()
	var arrived atomic.Int64
	fill := func(b []byte) (done chan error, cancel context.CancelFunc) {
		ctx, cancel := context.WithCancel(ctx)
		done = make(chan error, 1)
		go func() { done <- r.fill(remote.Counting(ctx, &arrived), b, off, nil) }()
		return done, cancel
	}
	first, cancel := fill(b)
	defer cancel()
	for before := int64(-1); arrived.Load() > before; {
		before = arrived.Load()
		select {
		case err := <-first:
			return err
		case <-r.latency.late(len(b)):
		}
	}
	if !r.latency.hedging.CompareAndSwap(false, true) { // another request has stalled too, so the slowdown is general
		return <-first
	}
	defer r.latency.hedging.Store(false)
	other := make([]byte, len(b))
	second, cancelSecond := fill(other)
	defer cancelSecond()
	select {
	case err := <-first:
		cancelSecond()
		if <-second == nil && err != nil {
			copy(b, other)
			return nil
		}
		return err
	case err := <-second:
		if err != nil {
			return <-first
		}
		cancel()
		<-first // wait until the first request has stopped writing to b
		copy(b, other)
		return nil
	}
}

// download reads len(b) bytes at offset off into b, resuming after interrupted responses. If the server ignores the
// range, it saves the entire file to fullCopy instead, or returns remote.ErrNoRanges if fullCopy is nil.
func (r *remoteFile) fill(ctx context.Context, b []byte, off int64, whole *fileCopy) error {
	done, most := 0, 0
	var sum *remote.Checksum
	return remote.Try(ctx, r.file.Name, remote.Tries, func(ctx context.Context) error {
		from := off + int64(done)
		end := off + int64(len(b))
		if from == 0 && end == r.file.Size {
			end = 0 // omit the range, because servers send checksums only for whole files
		}
		resp, err := r.request(ctx, http.MethodGet, from, end)
		if err != nil {
			return remote.Doubted(err)
		}
		defer resp.Body.Close()
		if unsized(resp) {
			return r.file.fillUnsized(ctx, resp, whole)
		}
		if end == 0 {
			sum = remote.ChecksumOf(resp.Header)
		} else {
			r.host.Ranges.Store(isRange(resp))
		}
		err = r.file.check(resp, from, off+int64(len(b)))
		if errors.Is(err, remote.ErrNoRanges) && whole != nil {
			if err = r.file.check(resp, 0, r.file.Size); err == nil {
				return whole.download(ctx, resp)
			}
		}
		if err != nil {
			return err
		}
		n, err := io.ReadFull(remote.Watched(ctx, resp.Body), b[done:])
		done += n
		if err != nil {
			err = remote.BrokeOff(int64(done), int64(len(b)), err)
			if done >= most+remote.LeastProgress {
				most, err = done, remote.PartialProgress(err)
			}
			return err
		}
		if sum != nil {
			sum.Reset()
			sum.Write(b)
			if err := sum.Check(); err != nil {
				done = 0
				return err
			}
		}
		return nil
	})
}
