package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/waiting/stall"
)

// The limits of requests and their retries.
const (
	// A request must be answered within Deadline, and then bring LeastProgress bytes in each further one.
	Deadline      = 30 * time.Second
	LeastProgress = 16 << 10

	minWait        = 100 * time.Millisecond
	MaxWait        = 10 * time.Second
	Tries          = 14              // about a minute of waiting
	FewTries       = 4               // for a request whose address may be mistyped
	DefaultTimeout = 5 * time.Minute // for an outage, unless WithTimeout sets another time

	// A server may say how long to wait. The Hub's rate limits last 5 minutes.
	MaxRequestedWait  = 10 * time.Minute
	maxRequestedWaits = 12
)

// retryPolicy says how long requests wait for a server that fails. It travels in the context, because
// the formats between the user's options and a request know nothing of it.
type retryPolicy struct {
	userTimeout time.Duration // 0 unless the user has chosen one
	fallback    bool          // whether the caller has a stored listing, and so needn't wait out an outage
}

type policyKey struct{}

func policyOf(ctx context.Context) retryPolicy {
	p, _ := ctx.Value(policyKey{}).(retryPolicy)
	return p
}

// WithTimeout returns a context in which requests wait out an outage for the given time. 0 means
// 5 minutes.
func WithTimeout(ctx context.Context, timeout time.Duration) context.Context {
	p := policyOf(ctx)
	p.userTimeout = timeout
	return context.WithValue(ctx, policyKey{}, p)
}

// WithFallback returns a context whose requests give up soon if the server is down.
func WithFallback(ctx context.Context) context.Context {
	p := policyOf(ctx)
	p.fallback = true
	return context.WithValue(ctx, policyKey{}, p)
}

func (p retryPolicy) hasUserTimeout() bool { return p.userTimeout > 0 }

// timeout returns how long requests wait out an outage.
func (p retryPolicy) timeout() time.Duration {
	if p.hasUserTimeout() {
		return p.userTimeout
	}
	return DefaultTimeout
}

// deadlineOf returns how long one request may go without progress.
func deadlineOf(ctx context.Context) time.Duration {
	p := policyOf(ctx)
	timeout := p.timeout()
	if limit, ok := stall.Limit(ctx); ok && p.fallback {
		timeout = limit // then the stored listing is used
	}
	return min(max(timeout, time.Second), Deadline)
}

// timedOut returns the error for an outage that outlasts the timeout. It names the option, but it is
// the store's fault.
func timedOut(err error, timeout time.Duration) error {
	const option = "Options.Timeout"
	return fmt.Errorf("%w; stopped retrying after the timeout of %v (set by %s)", err, timeout, option)
}

// Try calls do, which sends a request for the URL name, until it succeeds or retrying is of no use.
// After each failure, classify names its kind, and a backoff chooses the wait or gives up. n is
// Tries, or FewTries if the address may be mistyped.
func Try(ctx context.Context, name string, n int, do func(ctx context.Context) error) (err error) {
	defer func() { err = fault.MarkUnreadable(err) }()
	b := backoff{retryPolicy: policyOf(ctx), host: HostOf(ctx, name), maxFailures: n}
	b.reset()
	report := newWaitReport(ctx, name, b.fallback)
	defer report.end(ctx)
	var lastMismatch *checksumMismatch
	for {
		late, err := once(ctx, do)
		if err == nil {
			b.host.works(ctx)
			return nil
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if m, ok := errors.AsType[*checksumMismatch](err); ok {
			m.follows(lastMismatch)
			lastMismatch = m
		}
		if partial, ok := err.(partialProgress); ok {
			err = partial.error
			b.reset()
		}
		err = explainFailure(ctx, name, err, late)
		pause, fatal := b.next(ctx, err, late)
		if fatal != nil {
			return fatal
		}
		report.retry(ctx, err, !b.fallback || b.waitsOutOutage())
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

// explainFailure returns the error of a request in words for the user.
func explainFailure(ctx context.Context, name string, err error, late bool) error {
	switch {
	case late:
		return fmt.Errorf("%w: request timed out after %v", ErrNoAnswer, deadlineOf(ctx))
	case errors.Is(err, ErrNoHost) && !isNested(ctx): // else the outer Try adds the advice
		return checkAddress(name, err)
	}
	return err
}

// backoff chooses the waits between the tries of one request. They double from minWait to MaxWait,
// and are random, so that many processes don't come back at once.
type backoff struct {
	retryPolicy
	host        *Host
	maxFailures int // Tries or FewTries

	since          time.Time     // when the time that counts against the timeout began
	wait           time.Duration // the upper bound of the next pause
	failures       int           // those that count against maxFailures
	requestedWaits int           // how often the server has said how long to wait
}

// reset starts the count and the clock again.
func (b *backoff) reset() {
	b.since = time.Now()
	b.wait = minWait
	b.failures = 0
}

// waitsOutOutage reports whether an outage ends the request only at the timeout.
func (b *backoff) waitsOutOutage() bool { return b.maxFailures == Tries }

// next returns how long to pause after a failure, or the error with which to give up.
func (b *backoff) next(ctx context.Context, err error, late bool) (pause time.Duration, fatal error) {
	reachable := b.host.answered.Load() && !b.fallback
	kind := classify(err, late, reachable, b.fallback)
	if kind == permanent {
		return 0, err
	}
	if kind == throttled || reachable || b.hasUserTimeout() && !b.fallback {
		b.maxFailures = Tries // the address is right, or the user wants to wait anyway
	}
	if r, _ := errors.AsType[*Refusal](err); kind == throttled && r.After > 0 {
		return b.requestedWait(ctx, err, r)
	}
	pause = b.wait/2 + rand.N(b.wait/2)
	b.wait = min(2*b.wait, MaxWait)
	elapsed := time.Since(b.since)
	if (kind == throttled || kind == serverDown) && b.waitsOutOutage() {
		if elapsed >= b.timeout() {
			return 0, timedOut(err, b.timeout())
		}
		b.host.fails(ctx, elapsed, err)
		return min(pause, b.timeout()-elapsed), nil
	}
	b.failures++
	if b.exhausted(kind, late, elapsed) {
		return 0, err
	}
	return pause, nil
}

// exhausted reports whether a request has failed too often, or for too long.
func (b *backoff) exhausted(kind failureKind, late bool, elapsed time.Duration) bool {
	if kind == doubtful {
		return b.failures >= FewTries
	}
	return b.failures >= b.maxFailures || late && elapsed > 2*Deadline || b.hasUserTimeout() && elapsed >= b.timeout()
}

// requestedWait is next for a refusal that says how long to wait. Long waits of this kind don't count
// against the default timeout, since a rate limit may last longer than it.
func (b *backoff) requestedWait(ctx context.Context, err error, r *Refusal) (pause time.Duration, fatal error) {
	elapsed := time.Since(b.since)
	b.requestedWaits++
	if b.requestedWaits > maxRequestedWaits && elapsed > b.timeout() {
		return 0, err
	}
	if b.hasUserTimeout() && elapsed+r.After > b.timeout() {
		return 0, timedOut(fmt.Errorf("%w (the server asked to retry after %v)", err, r.After), b.timeout())
	}
	warnWait(ctx, r)
	pause = r.After + time.Second + rand.N(minWait) // servers round to seconds
	b.wait = minWait
	if r.After > MaxWait && b.requestedWaits < maxRequestedWaits && !b.hasUserTimeout() {
		b.since = b.since.Add(pause)
	}
	return pause, nil
}

// waitReport tells the progress display and package stall what a call of Try waits for.
type waitReport struct {
	name    string
	stalled *stall.Wait // nil in a nested call, whose success doesn't advance the outer request
	retried bool
}

func newWaitReport(ctx context.Context, name string, fallback bool) *waitReport {
	w := &waitReport{name: name}
	if !isNested(ctx) {
		w.stalled = stall.NewWait(ctx)
	}
	if !fallback {
		w.stalled.For(name)
	}
	return w
}

// retry reports that the request will be repeated after err. mayLast is false if the caller will soon
// fall back to a stored listing.
func (w *waitReport) retry(ctx context.Context, err error, mayLast bool) {
	w.retried = true
	if repeated, ok := ctx.Value(RepeatedKey{}).(*atomic.Bool); ok {
		repeated.Store(true)
	}
	why := redact.Text(fmt.Sprintf("%s (%v)", w.name, err))
	ReportWait(ctx, why)
	if mayLast {
		w.stalled.For(why)
	}
}

func (w *waitReport) end(ctx context.Context) {
	if w.retried {
		ReportWait(ctx, "")
	}
	w.stalled.End()
}

// deadlineKey is the key of the *time.Timer that cancels the running try.
type deadlineKey struct{}

// isNested reports whether ctx belongs to a try, which needs a further request to do its own.
func isNested(ctx context.Context) bool { return ctx.Value(deadlineKey{}) != nil }

// once is one try. It calls do with a deadline, and reports whether that has passed. It first waits
// until the process has fewer than maxRequests under way, or one of the pipeline's ReservedRequests is free.
func once(ctx context.Context, do func(ctx context.Context) error) (late bool, err error) {
	if !isNested(ctx) {
		requests := Network.Requests
		reserved := Network.reserved.Of(ctx)
		select {
		case reserved <- struct{}{}:
			defer func() { <-reserved }()
		case requests <- struct{}{}:
			defer func() { <-requests }()
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(deadlineOf(ctx), cancel)
	defer timer.Stop()
	err = do(context.WithValue(ctx, deadlineKey{}, timer))
	return ctx.Err() != nil, err
}

// Watched returns a body that counts its bytes, and moves the deadline of once while they arrive.
func Watched(ctx context.Context, body io.Reader) io.Reader {
	return &watchedBody{body: body, counter: CounterOf(ctx), stalled: stall.NewWait(ctx), timer: ctx.Value(deadlineKey{}).(*time.Timer), deadline: deadlineOf(ctx)}
}

type watchedBody struct {
	body     io.Reader
	counter  *Counter
	stalled  *stall.Wait
	timer    *time.Timer
	deadline time.Duration
	bytes    int // since the timer was set
}

func (w *watchedBody) Read(b []byte) (int, error) {
	n, err := w.body.Read(b)
	w.counter.Add(int64(n))
	if n > 0 {
		w.stalled.Advance()
	}
	if w.bytes += n; w.bytes >= LeastProgress {
		w.bytes = 0
		w.timer.Reset(w.deadline)
	}
	return n, err
}

// RepeatedKey is the key of an *atomic.Bool that try sets when it repeats a request.
type RepeatedKey struct{}
