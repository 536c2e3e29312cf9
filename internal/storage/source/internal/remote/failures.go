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

// failureKind classifies a failed request, to decide whether and how to retry it.
type failureKind int

const (
	permanent     failureKind = iota // a retry would fail too, as for a missing file
	throttled                        // the server is rate-limiting requests, and may specify a delay
	serverDown                       // the server or the network is down
	maybeSpurious                    // usually permanent, but worth a few retries; see MarkMaybeSpurious
	transient                        // anything else, such as a wrong checksum or an expired token
)

// classify returns the kind of failure that err represents. timedOut indicates that the attempt missed its deadline,
// reachable that the host has responded before, and hasFallback that the caller can use a cached result instead.
func classify(err error, timedOut, reachable, hasFallback bool) failureKind {
	dnsOutage := reachable && errors.Is(err, ErrNoHost) // the host has responded before, so its name is not a typo
	r, refused := errors.AsType[*StatusError](err)
	switch {
	case !isRetryable(err) && !dnsOutage, timedOut && hasFallback:
		return permanent
	case refused && r.Status == http.StatusTooManyRequests:
		return throttled
	case refused && r.Status == http.StatusServiceUnavailable && !hasFallback:
		return throttled
	case IsUnreachable(err) || IsInterrupted(err):
		return serverDown
	case refused && r.maybeSpurious && !r.Renew:
		return maybeSpurious
	}
	return transient
}

// Sentinel errors for network failures.
var (
	ErrNoResponse  error = networkFailure("no response from the server")
	ErrNoHost      error = networkFailure("no such host")
	ErrInterrupted error = networkFailure("the connection was interrupted")
)

type networkFailure string

func (f networkFailure) Error() string { return string(f) }

// IsStorageFailure supports [fault.IsStorageFailure].
func (networkFailure) IsStorageFailure() bool { return true }

// exhaustedQuotaPattern matches an exhausted quota in a RateLimit header, such as "api";r=0;t=55. It captures the
// number of seconds until the quota resets.
var exhaustedQuotaPattern = lazy.Regexp(`;r=0;(?:[^,]*;)?t=(\d+)|;t=(\d+);(?:[^,]*;)?r=0\b`)

// RetryAfter returns the delay requested by the Retry-After or RateLimit header of resp, or 0 if there is none.
func RetryAfter(resp *http.Response) time.Duration {
	after := resp.Header.Get("Retry-After")
	seconds, _ := strconv.Atoi(after)
	if date, err := http.ParseTime(after); err == nil {
		seconds = int(time.Until(date).Seconds())
	}
	if resp.StatusCode == http.StatusTooManyRequests {
		quotas := strings.ReplaceAll(strings.Join(resp.Header.Values("RateLimit"), ","), " ", "")
		for _, m := range exhaustedQuotaPattern().FindAllStringSubmatch(quotas, -1) {
			t, _ := strconv.Atoi(m[1] + m[2])
			seconds = max(seconds, t)
		}
	}
	return time.Duration(max(0, min(seconds, int(MaxRequestedWait.Seconds())))) * time.Second
}

// StatusError describes an error response from a server.
type StatusError struct {
	Status        int
	Code          string        // the server's error code, such as EntryNotFound
	Text          string        // the error message, including any advice
	After         time.Duration // the retry delay that the server requested, or 0
	Renew         bool          // whether a retry will use refreshed credentials
	maybeSpurious bool          // whether a retry may succeed despite the status; see MarkMaybeSpurious
	Again         bool          // whether the request should be resent, as after a corrupted upload

	NoBucket bool // whether the whole bucket is missing
}

// Error returns r.Text.
func (r *StatusError) Error() string { return r.Text }

// StatusMessage returns the beginning of the error message for an HTTP status code.
func StatusMessage(status int) string {
	text := fmt.Sprintf("the server returned %d %s", status, http.StatusText(status))
	if status == http.StatusRequestedRangeNotSatisfiable {
		text = ErrChanged.Error() + ": " + text
	}
	return text
}

// Is maps HTTP status codes to fs.ErrNotExist, fs.ErrPermission and ErrChanged, for use by errors.Is.
func (r *StatusError) Is(target error) bool {
	switch r.Status {
	case http.StatusNotFound, http.StatusGone:
		return target == fs.ErrNotExist
	case http.StatusUnauthorized, http.StatusForbidden:
		return target == fs.ErrPermission
	case http.StatusRequestedRangeNotSatisfiable: // the file has become shorter
		return target == ErrChanged
	}
	return false
}

// IsStorageFailure supports [fault.IsStorageFailure].
func (r *StatusError) IsStorageFailure() bool { return !r.Is(fs.ErrPermission) }

// isRetryable reports whether a request that failed with err may succeed if it is retried.
func isRetryable(err error) bool {
	if r, ok := errors.AsType[*StatusError](err); ok {
		return r.Renew || r.maybeSpurious || r.Again || r.IsUnavailable()
	}
	if m, ok := errors.AsType[*checksumMismatch](err); ok {
		return !m.isPermanent()
	}
	_, local := errors.AsType[*fs.PathError](err) // such as a full disk
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if local || untrusted {
		return false
	}
	for _, permanentErr := range []error{ErrNoHost, ErrOffline, ErrIncomplete, ErrChanged, ErrPreconditionFailed, ErrNoRanges, ErrBadRedirect} {
		if errors.Is(err, permanentErr) {
			return false
		}
	}
	return true
}

// MarkMaybeSpurious marks a 400, 401 or 403 error as worth a few retries, and returns err. Use it for files that are
// known to exist. Proxies and object stores sometimes return these codes while they rotate keys or drop a connection.
func MarkMaybeSpurious(err error) error {
	if r, ok := errors.AsType[*StatusError](err); ok {
		r.maybeSpurious = r.Status == http.StatusBadRequest || errors.Is(r, fs.ErrPermission)
	}
	return err
}

// IsUnavailable reports whether the status indicates that the server is overloaded or failing.
func (r *StatusError) IsUnavailable() bool {
	switch r.Status {
	case http.StatusTooManyRequests, http.StatusRequestTimeout:
		return true
	case http.StatusNotImplemented, http.StatusInsufficientStorage:
		return false
	}
	return r.Status >= 500
}

// IsRejected reports whether err means that the server is working but rejected the request.
func IsRejected(err error) bool {
	r, ok := errors.AsType[*StatusError](err)
	return ok && !r.IsUnavailable()
}

// IsUnreachable reports whether err means that the server or the network is down.
func IsUnreachable(err error) bool {
	if r, ok := errors.AsType[*StatusError](err); ok {
		return r.IsUnavailable()
	}
	return errors.Is(err, ErrNoResponse) || errors.Is(err, ErrNoHost) || errors.Is(err, ErrOffline)
}

// InterruptedError returns the error for a response that ended after received of total bytes. It does not wrap
// io.ErrUnexpectedEOF, which decoders would interpret as a truncated file.
func InterruptedError(received, total int64, err error) error {
	return fmt.Errorf("%w after %d of %d bytes were downloaded: %v", ErrInterrupted, received, total, err)
}

// IsInterrupted reports whether err means that a response ended prematurely.
func IsInterrupted(err error) bool {
	_, reset := errors.AsType[*net.OpError](err)
	return reset || errors.Is(err, ErrInterrupted) || errors.Is(err, io.ErrUnexpectedEOF)
}

// partialProgress wraps the error of an attempt that transferred data before it failed. It makes Try reset its
// failure count and timeout.
type partialProgress struct{ error }

// PartialProgress wraps err to tell Try that the failed attempt transferred some data.
func PartialProgress(err error) error { return partialProgress{err} }

// TransportError converts the error of a request that received no response into a user-facing error that Try can
// classify.
func TransportError(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err // drop the URL, which callers add
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
		return fmt.Errorf("%w: %w", ErrNoHost, dns)
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("%w; if the server uses a private certificate authority, set SSL_CERT_FILE", err)
	}
	if errors.Is(err, ErrChanged) || errors.Is(err, ErrBadRedirect) { // returned by a CheckRedirect function
		return err
	}
	if strings.Contains(err.Error(), "Location header") { // the message quotes the signed URL
		return ErrBadRedirect
	}
	return fmt.Errorf("%w: %v", ErrNoResponse, err) // don't wrap err: io.EOF would look like a truncated file
}

// ErrBadRedirect indicates a redirect that cannot be followed.
var ErrBadRedirect = errors.New("redirect loop or malformed redirect URL")

// ErrOffline indicates that a request was not sent because the user has enabled offline mode.
var ErrOffline = errors.New("the requested data is not in the cache")

// ErrPreconditionFailed indicates that a conditional write failed: an object to be created already exists, or an
// object to be replaced has changed.
var ErrPreconditionFailed = errors.New("an object with this name already exists")

// MaskNotExist returns an error with the same message as err that does not wrap fs.ErrNotExist, so that callers don't
// mistake it for a missing object.
func MaskNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fault.MarkUnreadable(errors.New(err.Error()))
	}
	return err
}

// IsMissing reports whether err means that an object is missing, as opposed to its whole bucket.
func IsMissing(err error) bool {
	r, refused := errors.AsType[*StatusError](err)
	return errors.Is(err, fs.ErrNotExist) && !(refused && r.NoBucket)
}

// ErrNoRanges indicates that the server ignored the Range header.
var ErrNoRanges = errors.New("the server does not support range requests")

// unknownHostError wraps the DNS error err with advice on which settings to check for url.
func unknownHostError(url string, err error) error {
	if s, exact := scheme.Lookup(url); exact && s.Endpoint != "" {
		return fmt.Errorf("cannot find the storage host: %w; check the URL and %s", err, s.Endpoint)
	}
	return fmt.Errorf("%w; check the URL", err)
}

// ErrChanged indicates that a file's size or version tag has changed since it was listed.
var ErrChanged = errors.New("file has changed since it was listed")

// NoFilesError returns an error stating that no files match path. It wraps fs.ErrNotExist.
func NoFilesError(path string) error {
	return fmt.Errorf("%s: no files found: %w", path, fs.ErrNotExist)
}
