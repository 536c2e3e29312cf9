package source

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/internal/lazy"
	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/internal/stall"
)

const (
	deadline       = 30 * time.Second // for the answer to a request, and then for each leastProgress
	leastProgress  = 16 << 10         // bytes
	minWait        = 100 * time.Millisecond
	maxWait        = 10 * time.Second
	tries          = 14              // a minute of waiting
	fewTries       = 4               // for a listing, when a typing error is likely
	defaultTimeout = 5 * time.Minute // with a server that is down, unless WithTimeout sets another time

	// A server may say how long to wait. The Hub's rate limits last 5 minutes.
	maxRequestedWait  = 10 * time.Minute
	maxRequestedWaits = 12
)

var (
	errNoAnswer = errors.New("no answer")
	errNoHost   = errors.New("no such host")
	errBroken   = errors.New("the connection broke off")
)

// limitReached matches a quota without remaining requests, as in "api";r=0;t=55.
var limitReached = lazy.Regexp(`;r=0;(?:[^,]*;)?t=(\d+)|;t=(\d+);(?:[^,]*;)?r=0\b`)

// retryAfter returns how long a server wants its client to wait, or 0.
func retryAfter(resp *http.Response) time.Duration {
	after := resp.Header.Get("Retry-After")
	seconds, _ := strconv.Atoi(after)
	if date, err := http.ParseTime(after); err == nil {
		seconds = int(time.Until(date).Seconds())
	}
	if resp.StatusCode == http.StatusTooManyRequests {
		quotas := strings.ReplaceAll(strings.Join(resp.Header.Values("RateLimit"), ","), " ", "")
		for _, m := range limitReached().FindAllStringSubmatch(quotas, -1) {
			t, _ := strconv.Atoi(m[1] + m[2])
			seconds = max(seconds, t)
		}
	}
	return time.Duration(max(0, min(seconds, int(maxRequestedWait.Seconds())))) * time.Second
}

// refusal is the error of a server that doesn't send what was requested.
type refusal struct {
	status int
	code   string        // the server's name for the error, such as EntryNotFound
	text   string        // why, and what to do
	after  time.Duration // when the server wants to be asked again
	renew  bool          // whether the next try has new credentials
	doubt  bool          // whether the same request may succeed: see doubted
	again  bool          // whether the server asks for the same request again, as after a damaged upload

	noBucket bool // whether the whole bucket is missing
}

func (r *refusal) Error() string { return r.text }

func answered(status int) string {
	text := fmt.Sprintf("the server answers %d %s", status, http.StatusText(status))
	if status == http.StatusRequestedRangeNotSatisfiable {
		text = errChanged.Error() + ": " + text
	}
	return text
}

// Is makes errors.Is work for the errors of package fs.
func (r *refusal) Is(target error) bool {
	switch r.status {
	case http.StatusNotFound, http.StatusGone:
		return target == fs.ErrNotExist
	case http.StatusUnauthorized, http.StatusForbidden:
		return target == fs.ErrPermission
	case http.StatusRequestedRangeNotSatisfiable: // it has become shorter
		return target == errChanged
	}
	return false
}

// temporary reports whether another try may succeed.
func temporary(err error) bool {
	if r, ok := errors.AsType[*refusal](err); ok {
		return r.renew || r.doubt || r.again || r.unavailable()
	}
	if m, ok := errors.AsType[*checksumMismatch](err); ok {
		return !m.settled()
	}
	_, local := errors.AsType[*fs.PathError](err) // such as a full disk
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return !local && !untrusted && !errors.Is(err, errNoHost) && !errors.Is(err, errOffline) && !errors.Is(err, errIncomplete) &&
		!errors.Is(err, errChanged) && !errors.Is(err, errTaken) && !errors.Is(err, errNoRanges) && !errors.Is(err, errBadRedirect)
}

// doubted marks a refusal to send a file that was listed, so that try asks a few more times.
// Proxies and stores send a stray 400, 401 or 403 while they change keys or drop a connection.
func doubted(err error) error {
	if r, ok := errors.AsType[*refusal](err); ok {
		r.doubt = r.status == http.StatusBadRequest || errors.Is(r, fs.ErrPermission)
	}
	return err
}

// unavailable reports whether the server is busy or broken.
func (r *refusal) unavailable() bool {
	return r.status >= 500 && r.status != http.StatusNotImplemented && r.status != http.StatusInsufficientStorage ||
		r.status == http.StatusTooManyRequests || r.status == http.StatusRequestTimeout
}

// rejected reports whether the server works, and doesn't accept this request.
func rejected(err error) bool {
	r, ok := errors.AsType[*refusal](err)
	return ok && !r.unavailable()
}

// unreachable reports whether the server or the network is down.
func unreachable(err error) bool {
	if r, ok := errors.AsType[*refusal](err); ok {
		return r.unavailable()
	}
	return errors.Is(err, errNoAnswer) || errors.Is(err, errNoHost) || errors.Is(err, errOffline)
}

// fallbackKey marks a context whose caller has a stored listing, and so needn't wait for a
// server that is down.
type fallbackKey struct{}

type timeoutKey struct{}

// WithTimeout returns a context in which requests wait out an outage for the given time. 0 means
// 5 minutes.
func WithTimeout(ctx context.Context, timeout time.Duration) context.Context {
	return context.WithValue(ctx, timeoutKey{}, timeout)
}

// timeoutOf returns how long requests wait out an outage, and whether the user has chosen that.
func timeoutOf(ctx context.Context) (timeout time.Duration, chosen bool) {
	if timeout, _ := ctx.Value(timeoutKey{}).(time.Duration); timeout > 0 {
		return timeout, true
	}
	return defaultTimeout, false
}

// deadlineOf returns how long one request may go without progress.
func deadlineOf(ctx context.Context) time.Duration {
	timeout, _ := timeoutOf(ctx)
	if limit, ok := stall.Limit(ctx); ok && ctx.Value(fallbackKey{}) != nil {
		timeout = limit // then the stored listing is used
	}
	return min(max(timeout, time.Second), deadline)
}

// timedOut returns the error for an outage that outlasts the timeout. It names the option, but it is
// the store's fault.
func timedOut(err error, timeout time.Duration) error {
	const option = "Options.Timeout"
	return fmt.Errorf("%w; waiting ends after %v, which %s sets", err, timeout, option)
}

// brokeOff returns the error for a response that ends early. It isn't io.ErrUnexpectedEOF, which
// decoders take for a truncated file.
func brokeOff(done, all int64, err error) error {
	return fmt.Errorf("%w after %d of %d bytes: %v", errBroken, done, all, err)
}

// broken reports whether a response has ended early.
func broken(err error) bool {
	_, reset := errors.AsType[*net.OpError](err)
	return reset || errors.Is(err, errBroken) || errors.Is(err, io.ErrUnexpectedEOF)
}

// partialProgress is the error of a try that has brought some bytes. The count of tries starts again.
type partialProgress struct{ error }

// try calls do up to n times, until it succeeds or another try is in vain. The waits between the
// calls grow, and are random, so that many processes don't come back at once.
//
// If the server of the URL name is down, try goes on until the timeout. With fewTries, it needs a
// sign that the address is right, or a timeout that the user has chosen. Waits that the server asks
// for count only against such a timeout.
func try(ctx context.Context, name string, n int, do func(ctx context.Context) error) (err error) {
	defer func() { err = fault.MarkUnreadable(err) }()
	h, fallback := settingsOf(ctx).host(name), ctx.Value(fallbackKey{}) != nil
	timeout, chosen := timeoutOf(ctx)
	start, wait, failed, told := time.Now(), minWait, 0, 0
	var stalled *stall.Wait
	if nested := ctx.Value(deadlineKey{}) != nil; !nested { // an answer to a part of a request is no advance
		stalled = stall.NewWait(ctx)
	}
	defer stalled.End()
	if !fallback {
		stalled.For(name)
	}
	waited := false
	defer func() {
		if waited {
			ReportWait(ctx, "")
		}
	}()
	var damaged *checksumMismatch // the last one
	for {
		late, err := once(ctx, do)
		if m, ok := errors.AsType[*checksumMismatch](err); ok {
			m.follows(damaged)
			damaged = m
		}
		if a, ok := err.(partialProgress); ok {
			err, start, wait, failed = a.error, time.Now(), minWait, 0
		}
		switch {
		case err == nil:
			h.works(ctx)
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case late:
			err = fmt.Errorf("%w in time after %v", errNoAnswer, deadlineOf(ctx))
		case errors.Is(err, errNoHost) && ctx.Value(deadlineKey{}) == nil: // else the outer try adds the advice
			err = checkAddress(name, err)
		}
		known := h.answered.Load() && !fallback
		if !temporary(err) && !(known && errors.Is(err, errNoHost)) || late && fallback {
			return err
		}
		r, refused := errors.AsType[*refusal](err)
		busy := refused && (r.status == http.StatusTooManyRequests || r.status == http.StatusServiceUnavailable && !fallback)
		if busy || known || chosen && !fallback {
			n = tries
		}
		pause := wait/2 + rand.N(wait/2)
		wait = min(2*wait, maxWait)
		switch down := time.Since(start); {
		case busy && r.after > 0:
			if told++; told > maxRequestedWaits && down > timeout {
				return err
			}
			if chosen && down+r.after > timeout {
				return timedOut(fmt.Errorf("%w (it asks for a wait of %v)", err, r.after), timeout)
			}
			warnWait(ctx, r)
			pause, wait = r.after+time.Second+rand.N(minWait), minWait // servers round to seconds
			if r.after > maxWait && told < maxRequestedWaits && !chosen {
				start = start.Add(pause)
			}
		case n == tries && (unreachable(err) || broken(err)):
			if down >= timeout {
				return timedOut(err, timeout)
			}
			h.fails(ctx, down, err)
			pause = min(pause, timeout-down)
		case refused && r.doubt && !r.renew:
			if failed++; failed >= fewTries {
				return err
			}
		default:
			if failed++; failed >= n || down > 2*deadline && late || chosen && down >= timeout {
				return err
			}
		}
		waited = true
		if repeated, ok := ctx.Value(repeatedKey{}).(*atomic.Bool); ok {
			repeated.Store(true)
		}
		why := redact.Text(fmt.Sprintf("%s (%v)", name, err))
		ReportWait(ctx, why)
		if !fallback || n == tries { // a stored listing is used after a few tries
			stalled.For(why)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

type deadlineKey struct{}

// once calls do with a deadline, and reports whether that has passed. It first waits until the
// process has room for another request.
func once(ctx context.Context, do func(ctx context.Context) error) (late bool, err error) {
	if nested := ctx.Value(deadlineKey{}) != nil; !nested {
		requests := network.requests
		select {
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

// watched returns a body that counts its bytes, and moves the deadline of once while they arrive.
func watched(ctx context.Context, body io.Reader) io.Reader {
	return &watchedBody{body: body, counter: counterOf(ctx), stalled: stall.NewWait(ctx), timer: ctx.Value(deadlineKey{}).(*time.Timer), deadline: deadlineOf(ctx)}
}

type watchedBody struct {
	body     io.Reader
	counter  *counter
	stalled  *stall.Wait
	timer    *time.Timer
	deadline time.Duration
	bytes    int // since the timer was set
}

func (w *watchedBody) Read(b []byte) (int, error) {
	n, err := w.body.Read(b)
	w.counter.add(int64(n))
	if n > 0 {
		w.stalled.Advance()
	}
	if w.bytes += n; w.bytes >= leastProgress {
		w.bytes = 0
		w.timer.Reset(w.deadline)
	}
	return n, err
}

// unanswered says why there is no response to a request.
func unanswered(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err // without the URL, which callers add
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
		return fmt.Errorf("%w: %w", errNoHost, dns)
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("%w: if the server has a private certificate authority, set SSL_CERT_FILE", err)
	}
	if errors.Is(err, errChanged) || errors.Is(err, errBadRedirect) { // from a redirect
		return err
	}
	if strings.Contains(err.Error(), "Location header") { // it quotes the signed URL
		return errBadRedirect
	}
	return fmt.Errorf("%w: %v", errNoAnswer, err) // it may be io.EOF, and the file isn't truncated
}

var errBadRedirect = errors.New("the server redirects to a malformed URL, or in a loop")
