package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/timing"
)

const (
	partSize = 8 << 20 // bytes; larger reads are several requests
	parallel = 4       // requests at once for one reader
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
	client := &http.Client{Transport: c.GetTransport(), CheckRedirect: redirect}
	return remotes{&buckets{http: c, regions: map[string]string{}}, &hub{client: client}, &web{client: client}}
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
	return nil, &refusal{status: resp.StatusCode, code: resp.Header.Get("X-Error-Code"), text: answered(resp.StatusCode) + advice(resp), after: retryAfter(resp)}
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
	defer timing.Add(r.ctx, timing.Downloading, time.Now())
	return r.readAt(b, off)
}

func (r *remoteFile) readAt(b []byte, off int64) (int, error) {
	switch {
	case off < 0:
		return 0, fmt.Errorf("%s: read at %d", r.file.Name, off)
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
		return 0, fmt.Errorf("%s: %w", r.file.Name, err)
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

// tagOf returns what changes when the content changes.
func tagOf(h http.Header) string {
	if tag := strings.Trim(h.Get("ETag"), `"`); tag != "" {
		return tag
	}
	return h.Get("Last-Modified")
}
