package remote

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

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

// failureKind says what a failed request means for the next try.
type failureKind int

const (
	permanent  failureKind = iota // another try would fail too, as for a missing file
	throttled                     // the server limits the rate of requests, and may say how long to wait
	serverDown                    // the server or the network is down
	doubtful                      // a refusal that is usually permanent: see Doubted
	transient                     // anything else, such as a wrong checksum or an expired token
)

// classify returns the kind of a request's error. late says that the request has missed its deadline,
// and reachable that its host has answered before. With fallback, the caller has a stored answer.
func classify(err error, late, reachable, fallback bool) failureKind {
	dnsOutage := reachable && errors.Is(err, ErrNoHost) // the name can't be a typing error
	r, refused := errors.AsType[*Refusal](err)
	switch {
	case !temporary(err) && !dnsOutage, late && fallback:
		return permanent
	case refused && r.Status == http.StatusTooManyRequests:
		return throttled
	case refused && r.Status == http.StatusServiceUnavailable && !fallback:
		return throttled
	case Unreachable(err) || Broken(err):
		return serverDown
	case refused && r.doubt && !r.Renew:
		return doubtful
	}
	return transient
}

// These errors mark failures of the network.
var (
	ErrNoAnswer = errors.New("no response from the server")
	ErrNoHost   = errors.New("no such host")
	ErrBroken   = errors.New("the connection was interrupted")
)

// limitReached matches a quota without remaining requests, as in "api";r=0;t=55.
var limitReached = lazy.Regexp(`;r=0;(?:[^,]*;)?t=(\d+)|;t=(\d+);(?:[^,]*;)?r=0\b`)

// RetryAfter returns how long a server wants its client to wait, or 0.
func RetryAfter(resp *http.Response) time.Duration {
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
	return time.Duration(max(0, min(seconds, int(MaxRequestedWait.Seconds())))) * time.Second
}

// Refusal is the error of a server that refuses a request.
type Refusal struct {
	Status int
	Code   string        // the server's name for the error, such as EntryNotFound
	Text   string        // why, and what to do
	After  time.Duration // when the server wants to be asked again
	Renew  bool          // whether the next try has new credentials
	doubt  bool          // whether the same request may succeed: see Doubted
	Again  bool          // whether the server asks for the same request again, as after a damaged upload

	NoBucket bool // whether the whole bucket is missing
}

// Error returns r.Text.
func (r *Refusal) Error() string { return r.Text }

// Answered returns the start of the error for an HTTP status.
func Answered(status int) string {
	text := fmt.Sprintf("the server returned %d %s", status, http.StatusText(status))
	if status == http.StatusRequestedRangeNotSatisfiable {
		text = ErrChanged.Error() + ": " + text
	}
	return text
}

// Is makes errors.Is work for the errors of package fs.
func (r *Refusal) Is(target error) bool {
	switch r.Status {
	case http.StatusNotFound, http.StatusGone:
		return target == fs.ErrNotExist
	case http.StatusUnauthorized, http.StatusForbidden:
		return target == fs.ErrPermission
	case http.StatusRequestedRangeNotSatisfiable: // it has become shorter
		return target == ErrChanged
	}
	return false
}

// temporary reports whether another try may succeed.
func temporary(err error) bool {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r.Renew || r.doubt || r.Again || r.Unavailable()
	}
	if m, ok := errors.AsType[*checksumMismatch](err); ok {
		return !m.settled()
	}
	_, local := errors.AsType[*fs.PathError](err) // such as a full disk
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return !local && !untrusted && !errors.Is(err, ErrNoHost) && !errors.Is(err, ErrOffline) && !errors.Is(err, ErrIncomplete) &&
		!errors.Is(err, ErrChanged) && !errors.Is(err, ErrTaken) && !errors.Is(err, ErrNoRanges) && !errors.Is(err, ErrBadRedirect)
}

// Doubted marks a refusal to send a file that was listed, so that Try asks a few more times.
// Proxies and stores send a stray 400, 401 or 403 while they change keys or drop a connection.
func Doubted(err error) error {
	if r, ok := errors.AsType[*Refusal](err); ok {
		r.doubt = r.Status == http.StatusBadRequest || errors.Is(r, fs.ErrPermission)
	}
	return err
}

// Unavailable reports whether the server is busy or broken.
func (r *Refusal) Unavailable() bool {
	return r.Status >= 500 && r.Status != http.StatusNotImplemented && r.Status != http.StatusInsufficientStorage ||
		r.Status == http.StatusTooManyRequests || r.Status == http.StatusRequestTimeout
}

// Rejected reports whether the server works, and doesn't accept this request.
func Rejected(err error) bool {
	r, ok := errors.AsType[*Refusal](err)
	return ok && !r.Unavailable()
}

// Unreachable reports whether the server or the network is down.
func Unreachable(err error) bool {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r.Unavailable()
	}
	return errors.Is(err, ErrNoAnswer) || errors.Is(err, ErrNoHost) || errors.Is(err, ErrOffline)
}

// BrokeOff returns the error for a response that ends early. It isn't io.ErrUnexpectedEOF, which
// decoders take for a truncated file.
func BrokeOff(done, all int64, err error) error {
	return fmt.Errorf("%w after %d of %d bytes were downloaded: %v", ErrBroken, done, all, err)
}

// Broken reports whether a response has ended early.
func Broken(err error) bool {
	_, reset := errors.AsType[*net.OpError](err)
	return reset || errors.Is(err, ErrBroken) || errors.Is(err, io.ErrUnexpectedEOF)
}

// partialProgress is the error of a try that has brought some bytes. The count of tries and the timeout
// start again.
type partialProgress struct{ error }

// PartialProgress marks the error of a try that has brought some bytes.
func PartialProgress(err error) error { return partialProgress{err} }

// Unanswered says why there is no response to a request.
func Unanswered(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err // without the URL, which callers add
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
		return fmt.Errorf("%w: %w", ErrNoHost, dns)
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("%w; if the server uses a private certificate authority, set SSL_CERT_FILE", err)
	}
	if errors.Is(err, ErrChanged) || errors.Is(err, ErrBadRedirect) { // from a redirect
		return err
	}
	if strings.Contains(err.Error(), "Location header") { // it quotes the signed URL
		return ErrBadRedirect
	}
	return fmt.Errorf("%w: %v", ErrNoAnswer, err) // it may be io.EOF, and the file isn't truncated
}

// ErrBadRedirect marks a redirect that can't be followed.
var ErrBadRedirect = errors.New("redirect loop or malformed redirect URL")

// ErrOffline marks a request that wasn't sent, because the user has asked to work offline.
var ErrOffline = errors.New("the requested data is not in the cache")

// ErrTaken means that the condition of a write doesn't hold.
var ErrTaken = errors.New("an object with this name already exists")

// NotMissing returns an error that doesn't wrap fs.ErrNotExist, so it can't mean a missing object.
func NotMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fault.MarkUnreadable(errors.New(err.Error()))
	}
	return err
}

// IsMissing reports whether an error says that the bucket exists, and the object doesn't.
func IsMissing(err error) bool {
	r, refused := errors.AsType[*Refusal](err)
	return errors.Is(err, fs.ErrNotExist) && !(refused && r.NoBucket)
}

// ErrNoRanges means that the server has ignored the header Range.
var ErrNoRanges = errors.New("the server does not support range requests")

// checkAddress returns the error for a URL whose host doesn't exist, with what to check.
func checkAddress(url string, err error) error {
	if s, exact := scheme.Of(url); exact && s.Endpoint != "" {
		return fmt.Errorf("cannot find the storage host: %w; check the URL and %s", err, s.Endpoint)
	}
	return fmt.Errorf("%w; check the URL", err)
}

// ErrChanged marks a file whose size or tag differs from the listing.
var ErrChanged = errors.New("file has changed since it was listed")

// NoFiles returns the error for a path that stands for no files.
func NoFiles(path string) error {
	return fmt.Errorf("%s: no files found: %w", path, fs.ErrNotExist)
}
