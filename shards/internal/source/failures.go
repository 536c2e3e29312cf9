package source

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// failureKind says what a failed request means for the next try.
type failureKind int

const (
	permanent  failureKind = iota // another try would fail too, as for a missing file
	throttled                     // the server limits the rate of requests, and may say how long to wait
	serverDown                    // the server or the network is down
	doubtful                      // a refusal that is usually permanent: see doubted
	transient                     // anything else, such as a wrong checksum or an expired token
)

// classify returns the kind of a request's error. late says that the request has missed its deadline,
// and reachable that its host has answered before. With fallback, the caller has a stored answer.
func classify(err error, late, reachable, fallback bool) failureKind {
	dnsOutage := reachable && errors.Is(err, errNoHost) // the name can't be a typing error
	r, refused := errors.AsType[*refusal](err)
	switch {
	case !temporary(err) && !dnsOutage, late && fallback:
		return permanent
	case refused && r.status == http.StatusTooManyRequests:
		return throttled
	case refused && r.status == http.StatusServiceUnavailable && !fallback:
		return throttled
	case unreachable(err) || broken(err):
		return serverDown
	case refused && r.doubt && !r.renew:
		return doubtful
	}
	return transient
}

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

// partialProgress is the error of a try that has brought some bytes. The count of tries and the timeout
// start again.
type partialProgress struct{ error }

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
