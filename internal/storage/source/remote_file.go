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
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
)

// remoteFile implements Reader using HTTP range requests.
type remoteFile struct {
	ctx       context.Context
	close     func()
	session   *session
	mode      readMode
	server    remote.Server
	file      File
	host      *remote.Host
	latency   *latencyTracker
	buffer    readBuffer
	localCopy *os.File    // a complete local copy to read instead, or nil
	isGzipped atomic.Bool // whether requests must accept gzip
}

func openRemote(ctx context.Context, s remote.Server, f File, p *latencyTracker) *remoteFile {
	ownsSession := ctx.Value(sessionKey{}) == nil
	if ownsSession {
		ctx = With(ctx, "", nil)
	}
	ctx, cancel := context.WithCancel(ctx)
	sess := sessionOf(ctx)
	pinned := sess.copies.acquire(f.key())
	r := &remoteFile{ctx: ctx, session: sess, mode: readModeOf(ctx), server: s, file: f, host: remote.HostOf(ctx, f.Name), latency: p}
	r.localCopy = openLocalCopy(ctx, f)
	r.close = sync.OnceFunc(func() {
		cancel()
		if r.localCopy != nil {
			r.localCopy.Close()
		}
		sess.copies.release(pinned)
		if ownsSession {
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
func (r *remoteFile) hasCachedRanges() bool {
	k := &r.session.ranges
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.ranges[r.file.key()]) > 0
}

// readFull fills b with the data at offset off. It downloads any uncached ranges in parallel.
func (r *remoteFile) readFull(b []byte, off int64) error {
	if len(b) == 0 {
		return nil
	}
	if r.localCopy != nil {
		_, err := r.localCopy.ReadAt(b, off)
		return err
	}
	cache, key := &r.session.ranges, r.file.key()
	shouldCache := mayCache(r.ctx) && (r.mode == modePeek || r.mode == modeScan && r.file.Size < maxCachedBytes)
	var requests []Span
	for _, s := range cache.read(key, b, off, r.mode == modeFinal) {
		for at := s.Begin; at < s.End; at += RangeSize {
			requests = append(requests, Span{Begin: at, End: min(at+RangeSize, s.End)})
		}
	}
	var err error
	if len(requests) > 0 {
		err = parallel.For(r.ctx, len(requests), remote.MaxParallelRanges, func(ctx context.Context, i int) error {
			s := requests[i]
			bytes := b[s.Begin-off : s.End-off]
			err := r.fetch(ctx, bytes, s.Begin)
			if err == nil && shouldCache {
				cache.add(key, bytes, s.Begin, r.mode == modePeek)
			}
			return err
		})
	}
	if err == nil && int64(len(b)) == r.file.Size { // small files are always fetched whole
		err = CheckContent(b)
	}
	if err == nil {
		err = r.file.recordDownload(b, off)
	}
	if err != nil {
		return reportFailure(r.ctx, r.file.Name, r.file.wrapError(err))
	}
	return nil
}

// fetch downloads len(b) bytes at offset off into b. If the server ignores range requests, it reads from a temporary
// copy of the whole file. Requests for a file on a web server are serialized until the server is known to support
// ranges, because each response could be the entire file.
func (r *remoteFile) fetch(ctx context.Context, b []byte, off int64) error {
	c := r.session.copies.acquire(r.file.key())
	defer r.session.copies.release(c)
	for rangeIgnored := false; ; rangeIgnored = true {
		if err := c.Lock(ctx); err != nil {
			return err
		}
		if rangeIgnored || c.file != nil {
			break
		}
		mayIgnoreRange := web.IsURL(r.file.Name) && !r.host.SupportsRanges.Load()
		if mayIgnoreRange && int64(len(b)) < r.file.Size {
			break
		}
		c.Unlock()
		if err := r.downloadHedged(ctx, b, off); !errors.Is(err, remote.ErrNoRanges) {
			return err
		}
	}
	defer c.Unlock()
	if c.file == nil {
		if err := r.download(ctx, b, off, c); c.file == nil {
			return err
		}
	}
	_, err := c.file.ReadAt(b, off)
	return err
}

// downloadHedged downloads len(b) bytes at offset off into b. If the request stalls for much longer than a typical
// request takes, it sends a duplicate and uses whichever finishes first.
func (r *remoteFile) downloadHedged(ctx context.Context, b []byte, off int64) error {
	start := time.Now()
	defer func() { r.latency.record(len(b), time.Since(start)) }()
	var arrived atomic.Int64
	fill := func(b []byte) (done chan error, cancel context.CancelFunc) {
		ctx, cancel := context.WithCancel(ctx)
		done = make(chan error, 1)
		go func() { done <- r.download(remote.WithByteCounter(ctx, &arrived), b, off, nil) }()
		return done, cancel
	}
	first, cancel := fill(b)
	defer cancel()
	for before := int64(-1); arrived.Load() > before; {
		before = arrived.Load()
		select {
		case err := <-first:
			return err
		case <-r.latency.hedgeTimer(len(b)):
		}
	}
	if !r.latency.isHedging.CompareAndSwap(false, true) { // another request has stalled too, so the slowdown is general
		return <-first
	}
	defer r.latency.isHedging.Store(false)
	hedgeBuf := make([]byte, len(b))
	second, cancelSecond := fill(hedgeBuf)
	defer cancelSecond()
	select {
	case err := <-first:
		cancelSecond()
		if <-second == nil && err != nil {
			copy(b, hedgeBuf)
			return nil
		}
		return err
	case err := <-second:
		if err != nil {
			return <-first
		}
		cancel()
		<-first // wait until the first request has stopped writing to b
		copy(b, hedgeBuf)
		return nil
	}
}

// download reads len(b) bytes at offset off into b, resuming after interrupted or short responses. If the server
// ignores the range, it saves the entire file to fullCopy instead, or returns remote.ErrNoRanges if fullCopy is nil.
func (r *remoteFile) download(ctx context.Context, b []byte, off int64, fullCopy *fileCopy) error {
	d := rangeDownload{remoteFile: r, dst: b, off: off, fullCopy: fullCopy}
	lastProgress := 0
	return remote.Try(ctx, r.file.Name, remote.Tries, func(ctx context.Context) error {
		for {
			isComplete, err := d.requestRest(ctx)
			if err != nil && d.done >= lastProgress+remote.MinProgressBytes {
				lastProgress = d.done
				return remote.PartialProgress(err)
			}
			if err != nil || isComplete {
				return err
			}
			remote.ExtendDeadline(ctx, 0)
		}
	})
}

// rangeDownload holds the state of one call to remoteFile.download.
type rangeDownload struct {
	*remoteFile
	dst      []byte
	off      int64 // the offset of dst in the file
	fullCopy *fileCopy

	done int              // the number of bytes of dst that have arrived
	sum  *remote.Checksum // verifies dst if it is the whole file; may be nil
}

// requestRest sends one request for the missing bytes, and reads the response. isComplete is false if the server has
// chosen to send only some of them.
func (d *rangeDownload) requestRest(ctx context.Context) (isComplete bool, err error) {
	from, end := d.off+int64(d.done), d.off+int64(len(d.dst))
	isWholeFile := from == 0 && end == d.file.Size
	requestedEnd := end
	if isWholeFile {
		requestedEnd = 0 // omit the range, because servers send checksums only for whole files
	}
	resp, err := d.request(ctx, http.MethodGet, from, requestedEnd)
	if err != nil {
		return false, remote.MarkMaybeSpurious(err)
	}
	defer resp.Body.Close()
	if hasUnknownLength(resp) {
		return true, d.file.downloadUnknownLength(ctx, resp, d.fullCopy)
	}
	if !isWholeFile {
		d.host.SupportsRanges.Store(isRangeResponse(resp))
	}
	err = d.file.checkResponse(resp, from, end)
	if errors.Is(err, remote.ErrNoRanges) && d.fullCopy != nil {
		if err = d.file.checkResponse(resp, 0, d.file.Size); err == nil {
			return true, d.fullCopy.download(ctx, resp)
		}
	}
	if err != nil {
		return false, err
	}
	sentEnd := bodyEnd(resp)
	if isWholeFile && sentEnd == end {
		d.sum = remote.ChecksumOf(resp.Header)
	}
	n, err := io.ReadFull(remote.WatchBody(ctx, resp.Body), d.dst[d.done:d.done+int(sentEnd-from)])
	d.done += n
	if err != nil {
		return false, remote.InterruptedError(int64(d.done), int64(len(d.dst)), err)
	}
	if sentEnd < end {
		return false, nil
	}
	if d.sum != nil {
		d.sum.Reset()
		d.sum.Write(d.dst)
		if err := d.sum.Check(); err != nil {
			d.done = 0
			return false, err
		}
	}
	return true, nil
}
