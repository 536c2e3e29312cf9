package source

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// session holds the configuration and caches shared by all files of one dataset. It is carried in the context.
type session struct {
	cacheDir  string
	isRecheck bool // whether the files were listed before, so that a listing must not repeat its warnings

	ranges         rangeCache
	copies         copyCache
	footers        footerEstimate
	idle           idleHandles
	unsavedHeaders sync.Map          // file headers that could not be cached on disk, by cache key
	measured       remote.Memo[File] // memoized results of Measure
	extensions     sync.Map          // maps a directory to its *dirExtensions

	touchHeaders  sync.Once   // marks the on-disk header cache as recently used
	hasNewHeaders atomic.Bool // whether headers were written to disk since the last TrimCache
}

type sessionKey struct{}

// With returns a context with a new session, which holds the state shared by the files of one dataset. Listings and
// the headers of remote and mounted files are cached under cacheDir, unless it is "". Warnings for the user are
// passed to warn, unless it is nil. Call Release after the last read.
func With(ctx context.Context, cacheDir string, warn func(string)) context.Context {
	return context.WithValue(remote.With(ctx, warn), sessionKey{}, &session{cacheDir: cacheDir})
}

// WithoutCache returns a context for listing the same files again, in which listings and headers are not cached. Unlike
// With, it keeps the warning callback and the hosts that have responded, so requests still wait out an outage.
func WithoutCache(ctx context.Context) context.Context {
	return context.WithValue(ctx, sessionKey{}, &session{isRecheck: true})
}

// WithSessionOf returns a copy of ctx that shares the session of other, including its caches and known hosts.
func WithSessionOf(ctx, other context.Context) context.Context {
	return context.WithValue(remote.WithSessionOf(ctx, other), sessionKey{}, sessionOf(other))
}

// Release frees the memory, temporary files and idle handles held by the session in ctx.
func Release(ctx context.Context) {
	s := sessionOf(ctx)
	s.ranges.clear()
	s.copies.clear()
	s.idle.trim(0)
	s.unsavedHeaders.Clear()
	s.extensions.Clear()
}

func sessionOf(ctx context.Context) *session {
	if s, ok := ctx.Value(sessionKey{}).(*session); ok {
		return s
	}
	return &session{}
}

// WithTimeout returns a context in which requests are retried for up to timeout during an outage. Zero means 5
// minutes.
func WithTimeout(ctx context.Context, timeout time.Duration) context.Context {
	return remote.WithTimeout(ctx, timeout)
}

// AssumeReachable marks the host of url as having responded before, so that requests in the session of ctx wait out
// an outage instead of failing quickly.
func AssumeReachable(ctx context.Context, url string) { remote.AssumeReachable(ctx, url) }

// WithByteCounter returns a context in which the size of each download and local read is added to bytes.
func WithByteCounter(ctx context.Context, bytes *atomic.Int64) context.Context {
	return remote.WithByteCounter(ctx, bytes)
}

// OnWait returns a context in which operations call f with a reason when they start waiting, and with "" when they
// resume.
func OnWait(ctx context.Context, f func(why string)) context.Context { return remote.OnWait(ctx, f) }

// ReportWait passes why to the callback registered with OnWait, if any.
func ReportWait(ctx context.Context, why string) { remote.ReportWait(ctx, why) }
