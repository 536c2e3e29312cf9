package source

import (
	"context"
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
	"time"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"golang.org/x/sync/errgroup"
)

const (
	partSize = 8 << 20 // bytes; larger reads are several requests
	parallel = 4       // requests at once for one reader

	deadline = 30 * time.Second // of a request; what has arrived by then is kept
	minWait  = 100 * time.Millisecond
	maxWait  = 10 * time.Second
	tries    = 14 // a minute of waiting
	fewTries = 4  // before anything has been read, when a typing error is likely
)

// network has the places beyond this machine, with their connections.
var network = newNetwork(nil)

type remotes struct {
	s3  *buckets
	hub *hub
	web *web
}

// newNetwork returns remotes that connect with dial if it isn't nil.
func newNetwork(dial func(ctx context.Context, network, address string) (net.Conn, error)) remotes {
	c := awshttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) {
		t.MaxIdleConnsPerHost = 64
		// HTTP/2 would send the parallel parts through one connection.
		t.Protocols = new(http.Protocols)
		t.Protocols.SetHTTP1(true)
		t.TLSClientConfig.NextProtos = nil // the SDK has put h2 there, and servers would choose it
		if dial != nil {
			t.DialContext, t.Proxy = dial, nil
		}
	})
	client := &http.Client{Transport: c.GetTransport()}
	return remotes{&buckets{http: c}, &hub{client: client}, &web{client: client}}
}

// server is a kind of server that has files.
type server interface {
	// request sends a GET or HEAD request for a file, or for the bytes from off
	// to end if end isn't 0. The caller closes the body of the response, which
	// has status 200 or 206. If the server refuses, the error is a *refusal.
	request(ctx context.Context, method string, f File, off, end int64) (*http.Response, error)
}

// headerFor returns the header of a request for the bytes of a file from off to end, or
// for all if end is 0.
func headerFor(off, end int64) http.Header {
	h := http.Header{"Accept-Encoding": {"identity"}} // so that lengths are those of the file
	if end > 0 {
		h.Set("Range", fmt.Sprintf("bytes=%d-%d", off, end-1))
	}
	return h
}

// send sends a request. If the server refuses, advice returns the end of the error: what
// to do.
func send(c *http.Client, req *http.Request, advice func(*http.Response) string) (*http.Response, error) {
	resp, err := c.Do(req)
	if err != nil {
		return nil, unanswered(err)
	}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusPartialContent {
		return resp, nil
	}
	resp.Body.Close()
	return nil, &refusal{resp.StatusCode, answered(resp.StatusCode) + advice(resp), retryAfter(resp.Header)}
}

func retryAfter(h http.Header) time.Duration {
	seconds, _ := strconv.Atoi(h.Get("Retry-After")) // 0 for a date
	return time.Duration(seconds) * time.Second
}

// refusal is the error of a server that doesn't send what was requested.
type refusal struct {
	status int
	text   string        // why, and what to do
	after  time.Duration // when the server wants to be asked again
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
		return r.status >= 500 || r.status == http.StatusTooManyRequests || r.status == http.StatusRequestTimeout
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return !dns.IsNotFound
	}
	_, local := errors.AsType[*fs.PathError](err) // such as a full disk
	return !local && !errors.Is(err, errChanged) && !errors.Is(err, errNoRanges)
}

// try calls do up to n times, until it succeeds or another try is in vain. Each
// call has a deadline, and all together have four. The waits between them grow,
// and are random, so that many processes don't come back at once.
func try(ctx context.Context, n int, deadline time.Duration, do func(ctx context.Context) error) error {
	start := time.Now()
	for wait := minWait; ; wait = min(2*wait, maxWait) {
		once, cancel := context.WithTimeoutCause(ctx, deadline, errors.New("no answer in time"))
		err := do(once)
		if once.Err() != nil && ctx.Err() == nil && err != nil {
			err = fmt.Errorf("%w after %v", context.Cause(once), deadline)
		}
		cancel()
		if n--; ctx.Err() != nil && err != nil {
			return context.Cause(ctx)
		} else if err == nil || n == 0 || !temporary(err) || time.Since(start) > 4*deadline-maxWait {
			return err
		}
		pause := wait/2 + rand.N(wait/2)
		if r, ok := errors.AsType[*refusal](err); ok {
			pause = max(pause, min(r.after, time.Minute))
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

// remoteFile reads a file from a server that sends ranges.
type remoteFile struct {
	ctx    context.Context
	cancel context.CancelFunc
	server server
	file   File
	pace   *pace
	blocks blocks
}

func openRemote(ctx context.Context, s server, f File, p *pace) *remoteFile {
	ctx, cancel := context.WithCancel(ctx)
	return &remoteFile{ctx: ctx, cancel: cancel, server: s, file: f, pace: p}
}

func (r *remoteFile) Close() error {
	r.cancel()
	return nil
}

func (r *remoteFile) ReadAt(b []byte, off int64) (int, error) {
	switch {
	case off < 0:
		return 0, fmt.Errorf("%s: read at %d", shown(r.file.Name), off)
	case r.ctx.Err() != nil:
		return 0, context.Cause(r.ctx)
	case len(b) == 0:
		return 0, nil
	case off >= r.file.Size:
		return 0, io.EOF
	}
	want := b[:min(int64(len(b)), r.file.Size-off)]
	read := r.parts
	if len(want) < blockSize {
		read = func(b []byte, off int64) error { return r.blocks.read(b, off, r.file.Size, r.parts) }
	}
	if err := read(want, off); err != nil {
		return 0, fmt.Errorf("%s: %w", shown(r.file.Name), err)
	}
	if len(want) < len(b) {
		return len(want), io.EOF
	}
	return len(want), nil
}

// parts fills b with parallel requests.
func (r *remoteFile) parts(b []byte, off int64) error {
	group, ctx := errgroup.WithContext(r.ctx)
	group.SetLimit(parallel)
	for done := 0; done < len(b); done += partSize {
		group.Go(func() error {
			return r.hedged(ctx, b[done:min(done+partSize, len(b))], off+int64(done))
		})
	}
	return group.Wait()
}

// hedged fills b. If that takes much longer than usual, it asks a second time and
// takes what arrives first.
func (r *remoteFile) hedged(ctx context.Context, b []byte, off int64) error {
	start := time.Now()
	defer func() { r.pace.add(len(b), time.Since(start)) }()
	fill := func(b []byte) (done chan error, cancel context.CancelFunc) {
		ctx, cancel := context.WithCancel(ctx)
		done = make(chan error, 1)
		go func() { done <- r.fill(ctx, b, off) }()
		return done, cancel
	}
	first, cancel := fill(b)
	defer cancel()
	select {
	case err := <-first:
		return err
	case <-r.pace.late(len(b)):
	}
	if !r.pace.hedging.CompareAndSwap(false, true) { // all are slow
		return <-first
	}
	defer r.pace.hedging.Store(false)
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
		<-first // which has written to b
		copy(b, other)
		return nil
	}
}

// fill reads len(b) bytes at off. If a response breaks off, it asks for the rest.
func (r *remoteFile) fill(ctx context.Context, b []byte, off int64) error {
	done := 0
	var sum *checksum
	return try(ctx, tries, deadline, func(ctx context.Context) error {
		from := off + int64(done)
		end := off + int64(len(b))
		if from == 0 && end == r.file.Size {
			end = 0 // servers send checksums of whole files only
		}
		resp, err := r.server.request(ctx, http.MethodGet, r.file, from, end)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if err := r.file.check(resp, from, off+int64(len(b))); err != nil {
			return err
		}
		if end == 0 {
			sum = checksumOf(resp.Header)
		}
		n, err := io.ReadFull(resp.Body, b[done:])
		done += n
		if err != nil {
			return fmt.Errorf("the connection broke off after %d of %d bytes: %w", done, len(b), err)
		}
		if sum != nil {
			sum.Reset()
			sum.Write(b)
			if err := sum.check(); err != nil {
				done = 0
				return err
			}
		}
		return nil
	})
}

// check returns an error if a response isn't the bytes of f from off to end.
func (f File) check(resp *http.Response, off, end int64) error {
	size := resp.ContentLength
	if resp.StatusCode == http.StatusPartialContent {
		var first, last int64
		if _, err := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size); err != nil || first != off || last != end-1 {
			return fmt.Errorf("the server sent %q instead of the bytes from %d to %d", resp.Header.Get("Content-Range"), off, end-1)
		}
	} else if off != 0 || end != f.Size {
		return errNoRanges
	}
	if tag := tagOf(resp.Header); size != f.Size || tag != f.Tag {
		return fmt.Errorf("%w: it had %d bytes and the tag %q, and has %d bytes and %q", errChanged, f.Size, f.Tag, size, tag)
	}
	return nil
}

var errNoRanges = errors.New("the server doesn't send parts of files")

// unanswered says why there is no response to a request.
func unanswered(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err // without the URL, which callers add
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
		return fmt.Errorf("no such host: check the URL, and AWS_ENDPOINT_URL for s3://: %w", dns)
	}
	return fmt.Errorf("no answer: %w", err)
}

// shown returns a name for errors, which end in logs: without the password or the
// signature of a URL.
func shown(name string) string {
	if u, err := url.Parse(name); err == nil && u.Scheme != "s3" && (u.User != nil || u.RawQuery != "") {
		u.User, u.RawQuery = nil, ""
		return u.String()
	}
	return name
}

// tagOf returns what changes when the content changes.
func tagOf(h http.Header) string {
	if tag := strings.Trim(h.Get("ETag"), `"`); tag != "" {
		return tag
	}
	return h.Get("Last-Modified")
}
