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

// Timeouts and retry limits for requests.
const (
	// An attempt is canceled if Deadline passes before it has transferred another MinProgressBytes.
	Deadline         = 30 * time.Second
	MinProgressBytes = 16 << 10

	minWait        = 100 * time.Millisecond
	MaxWait        = 10 * time.Second
	Tries          = 14              // attempts that add up to about a minute of backoff
	FewTries       = 4               // attempts for a request whose address may be mistyped
	DefaultTimeout = 5 * time.Minute // how long to retry during an outage; see WithTimeout

	// Limits on the length and number of server-requested delays. The Hub's rate limits last 5 minutes.
	MaxRequestedWait  = 10 * time.Minute
	maxRequestedWaits = 12
)

// retryPolicy determines how long requests to a failing server are retried. It is passed in the context, so that the
// format readers in between don't need to know about it.
type retryPolicy struct {
	userTimeout time.Duration // the timeout that the user configured, or 0 for the default
	hasFallback bool          // whether the caller can use a cached listing instead of waiting out an outage
}

type policyKey struct{}

func policyOf(ctx context.Context) retryPolicy {
	p, _ := ctx.Value(policyKey{}).(retryPolicy)
	return p
}

// WithTimeout returns a context in which requests are retried for up to timeout during an outage. Zero means 5
// minutes.
func WithTimeout(ctx context.Context, timeout time.Duration) context.Context {
	p := policyOf(ctx)
	p.userTimeout = timeout
	return context.WithValue(ctx, policyKey{}, p)
}

// WithFallback returns a context in which requests fail quickly if the server is down, for callers that have a cached
// result.
func WithFallback(ctx context.Context) context.Context {
	p := policyOf(ctx)
	p.hasFallback = true
	return context.WithValue(ctx, policyKey{}, p)
}

func (p retryPolicy) hasUserTimeout() bool { return p.userTimeout > 0 }

// timeout returns how long to keep retrying during an outage.
func (p retryPolicy) timeout() time.Duration {
	if p.hasUserTimeout() {
		return p.userTimeout
	}
	return DefaultTimeout
}

// attemptTimeout returns how long a single attempt may go without progress before it is canceled.
func attemptTimeout(ctx context.Context) time.Duration {
	p := policyOf(ctx)
	timeout := p.timeout()
	if limit, ok := stall.Limit(ctx); ok && p.hasFallback {
		timeout = limit // after that, the cached listing is used
	}
	return min(max(timeout, time.Second), Deadline)
}

// timeoutError wraps err to report that an outage lasted longer than timeout. Although the message mentions
// Options.Timeout, this is a storage failure rather than a configuration error.
func timeoutError(err error, timeout time.Duration) error {
	const option = "Options.Timeout"
	return fmt.Errorf("%w; stopped retrying after the timeout of %v (set by %s)", err, timeout, option)
}

// Try calls do, which sends a request for the URL name, and retries it with backoff until it succeeds, fails
// permanently or reaches the retry limits. maxFailures must be Tries, or FewTries if the address may be mistyped.
func Try(ctx context.Context, name string, maxFailures int, do func(ctx context.Context) error) (err error) {
	defer func() { err = fault.MarkUnreadable(err) }()
	b := backoff{retryPolicy: policyOf(ctx), host: HostOf(ctx, name), maxFailures: maxFailures}
	b.reset()
	report := newWaitReporter(ctx, name, b.hasFallback)
	defer report.end(ctx)
	var lastMismatch *checksumMismatch
	for {
		timedOut, err := runAttempt(ctx, do)
		if err == nil {
			b.host.recordSuccess(ctx)
			return nil
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if m, ok := errors.AsType[*checksumMismatch](err); ok {
			m.countRepeat(lastMismatch)
			lastMismatch = m
		}
		if partial, ok := err.(partialProgress); ok {
			err = partial.error
			b.reset()
		}
		err = explainFailure(ctx, name, err, timedOut)
		pause, fatal := b.next(ctx, err, timedOut)
		if fatal != nil {
			return fatal
		}
		report.reportRetry(ctx, err, !b.hasFallback || b.retriesUntilTimeout())
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

// explainFailure makes timeout and unknown-host errors for the URL name clearer to the user. It returns other errors
// unchanged.
func explainFailure(ctx context.Context, name string, err error, timedOut bool) error {
	switch {
	case timedOut:
		return fmt.Errorf("%w: request timed out after %v", ErrNoResponse, attemptTimeout(ctx))
	case errors.Is(err, ErrNoHost) && !isNested(ctx): // in a nested call, the outer Try adds the advice
		return unknownHostError(name, err)
	}
	return err
}

// backoff computes the delays between the attempts of one request. Delays double from minWait to MaxWait, with jitter
// so that many processes don't retry at the same moment.
type backoff struct {
	retryPolicy
	host        *Host
	maxFailures int // limit on failed attempts: either Tries or FewTries

	startTime      time.Time     // start of the period measured against the timeout
	wait           time.Duration // upper bound of the next delay
	failures       int           // failed attempts counted toward maxFailures
	requestedWaits int           // number of responses that specified a retry delay
}

// reset restarts the timeout, and resets the delay and the failure count.
func (b *backoff) reset() {
	b.startTime = time.Now()
	b.wait = minWait
	b.failures = 0
}

// retriesUntilTimeout reports whether retries during an outage are limited by the timeout rather than by the number
// of attempts.
func (b *backoff) retriesUntilTimeout() bool { return b.maxFailures == Tries }

// next returns the delay before retrying an attempt that failed with err, or a non-nil fatal error if the caller
// should give up. timedOut indicates that the attempt missed its deadline.
func (b *backoff) next(ctx context.Context, err error, timedOut bool) (pause time.Duration, fatal error) {
	reachable := b.host.hasResponded.Load() && !b.hasFallback
	kind := classify(err, timedOut, reachable, b.hasFallback)
	if kind == permanent {
		return 0, err
	}
	isAddressCorrect := kind == throttled || reachable
	userWantsToWait := b.hasUserTimeout() && !b.hasFallback
	if isAddressCorrect || userWantsToWait {
		b.maxFailures = Tries
	}
	if r, _ := errors.AsType[*StatusError](err); kind == throttled && r.After > 0 {
		return b.honorRetryAfter(ctx, err, r)
	}
	pause = b.wait/2 + rand.N(b.wait/2)
	b.wait = min(2*b.wait, MaxWait)
	elapsed := time.Since(b.startTime)
	if (kind == throttled || kind == serverDown) && b.retriesUntilTimeout() {
		if elapsed >= b.timeout() {
			return 0, timeoutError(err, b.timeout())
		}
		b.host.warnUnavailable(ctx, elapsed, err)
		return min(pause, b.timeout()-elapsed), nil
	}
	b.failures++
	if b.isExhausted(kind, timedOut, elapsed) {
		return 0, err
	}
	return pause, nil
}

// isExhausted reports whether the request has used up its attempts or its time for retries.
func (b *backoff) isExhausted(kind failureKind, timedOut bool, elapsed time.Duration) bool {
	if kind == maybeSpurious {
		return b.failures >= FewTries
	}
	stalledTooLong := timedOut && elapsed > 2*Deadline
	userTimeoutExpired := b.hasUserTimeout() && elapsed >= b.timeout()
	return b.failures >= b.maxFailures || stalledTooLong || userTimeoutExpired
}

// honorRetryAfter returns the delay before retrying a response that specified a retry time, or a non-nil fatal error
// if the caller should give up. Long delays don't count toward the default timeout, which a rate limit may outlast.
func (b *backoff) honorRetryAfter(ctx context.Context, err error, r *StatusError) (pause time.Duration, fatal error) {
	elapsed := time.Since(b.startTime)
	b.requestedWaits++
	if b.requestedWaits > maxRequestedWaits && elapsed > b.timeout() {
		return 0, err
	}
	if b.hasUserTimeout() && elapsed+r.After > b.timeout() {
		return 0, timeoutError(fmt.Errorf("%w (the server asked to retry after %v)", err, r.After), b.timeout())
	}
	warnRateLimit(ctx, r)
	pause = r.After + time.Second + rand.N(minWait) // servers round to seconds
	b.wait = minWait
	if r.After > MaxWait && b.requestedWaits < maxRequestedWaits && !b.hasUserTimeout() {
		b.startTime = b.startTime.Add(pause)
	}
	return pause, nil
}

// waitReporter reports why a request is waiting to the progress display and the stall detector.
type waitReporter struct {
	name       string
	stallWait  *stall.Wait // nil for a nested request, whose success is not progress for the outer one
	hasRetried bool
}

func newWaitReporter(ctx context.Context, name string, fallback bool) *waitReporter {
	w := &waitReporter{name: name}
	if !isNested(ctx) {
		w.stallWait = stall.NewWait(ctx)
	}
	if !fallback {
		w.stallWait.For(name)
	}
	return w
}

// reportRetry reports that the request will be retried after err. mayStall is false if the caller will soon fall back
// to a cached listing, in which case the stall detector is not notified.
func (w *waitReporter) reportRetry(ctx context.Context, err error, mayStall bool) {
	w.hasRetried = true
	why := redact.Text(fmt.Sprintf("%s (%v)", w.name, err))
	ReportWait(ctx, why)
	if mayStall {
		w.stallWait.For(why)
	}
}

func (w *waitReporter) end(ctx context.Context) {
	if w.hasRetried {
		ReportWait(ctx, "")
	}
	w.stallWait.End()
}

// deadlineKey is the context key for the *time.Timer that cancels the current attempt.
type deadlineKey struct{}

// isNested reports whether ctx belongs to an attempt that Try is already running, so that a new request would be
// nested inside it.
func isNested(ctx context.Context) bool { return ctx.Value(deadlineKey{}) != nil }

// runAttempt calls do once with a deadline, and reports whether the attempt timed out. Unless it is nested in another
// attempt, it first waits for a request slot from the process-wide pool or the pipeline's reserve.
func runAttempt(ctx context.Context, do func(ctx context.Context) error) (timedOut bool, err error) {
	if !isNested(ctx) {
		requests := Network.Requests
		reserved := Network.reserved.Get(ctx)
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
	timer := time.AfterFunc(attemptTimeout(ctx), cancel)
	defer timer.Stop()
	err = do(context.WithValue(ctx, deadlineKey{}, timer))
	return ctx.Err() != nil, err
}

// WatchBody wraps body to count the bytes read from it, and to extend the current attempt's deadline while data keeps
// flowing. ctx must come from Try.
func WatchBody(ctx context.Context, body io.Reader) io.Reader {
	return &watchedBody{
		body:      body,
		counter:   CounterOf(ctx),
		stallWait: stall.NewWait(ctx),
		timer:     ctx.Value(deadlineKey{}).(*time.Timer),
		deadline:  attemptTimeout(ctx),
	}
}

type watchedBody struct {
	body      io.Reader
	counter   *Counter
	stallWait *stall.Wait
	timer     *time.Timer
	deadline  time.Duration
	bytes     int // bytes read since the timer was last reset
}

func (w *watchedBody) Read(b []byte) (int, error) {
	n, err := w.body.Read(b)
	w.counter.Add(int64(n))
	if n > 0 {
		w.stallWait.Advance()
	}
	w.bytes += n
	if w.bytes >= MinProgressBytes {
		w.bytes = 0
		w.timer.Reset(w.deadline)
	}
	return n, err
}

// Retrier sends the requests of one write, and records whether any was retried. It is safe for concurrent use.
type Retrier struct{ hasRetried atomic.Bool }

// Try is like the function [Try].
func (r *Retrier) Try(ctx context.Context, name string, maxFailures int, do func(ctx context.Context) error) error {
	isRetry := false
	return Try(ctx, name, maxFailures, func(ctx context.Context) error {
		if isRetry {
			r.hasRetried.Store(true)
		}
		isRetry = true
		return do(ctx)
	})
}

// HasRetried reports whether a request was sent more than once.
func (r *Retrier) HasRetried() bool { return r.hasRetried.Load() }
