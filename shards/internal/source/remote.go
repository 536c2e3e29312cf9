package source

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"time"

	storage "github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

const (
	rangeSize    = 8 << 20 // bytes; larger reads are several requests
	rangesAtOnce = 4       // requests at once for one reader

	smallParallel = 16 // the same for small requests
)

// network has the remote backends, with their connections.
var network = newNetwork(nil)

type remotes struct {
	stores func() map[string]*objectStore // by scheme
	hub    *hub
	web    *web

	uploadPart int64 // bytes; larger objects are written in parts

	// Each request that is under way has a value in one of these.
	requests chan struct{}                  // of the process
	reserved *inflight.Local[chan struct{}] // of its pipeline

	cores *inflight.Local[chan struct{}] // see awaitCore
}

// reservedRequests is how many requests a pipeline can send even if the stalled requests of others
// have used up maxRequests.
const reservedRequests = rangesAtOnce

// maxRequests returns how many requests a process sends at once. Each takes a descriptor.
func maxRequests() int { return min(max(storage.MaxOpen()/8, 16), 1024) }

// newNetwork returns remotes that connect with dial if it isn't nil.
func newNetwork(dial func(ctx context.Context, network, address string) (net.Conn, error)) remotes {
	t := &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext,
		TLSHandshakeTimeout:   10 * time.Second,
		ExpectContinueTimeout: time.Second,
		IdleConnTimeout:       90 * time.Second,
		MaxIdleConns:          100,
		MaxIdleConnsPerHost:   64,
		Protocols:             new(http.Protocols),
	}
	t.Protocols.SetHTTP1(true) // HTTP/2 would send the parallel parts through one connection
	if dial != nil {
		t.DialContext, t.Proxy = dial, nil
	}
	client := &http.Client{Transport: t, CheckRedirect: redirect}
	stores := sync.OnceValue(func() map[string]*objectStore { // linked is filled after network is set
		all := map[string]*objectStore{}
		for _, s := range scheme.All {
			if newStore := linked[s.Name]; newStore != nil {
				all[s.Name] = &objectStore{store: newStore(client), scheme: s}
			}
		}
		return all
	})
	return remotes{
		stores:     stores,
		uploadPart: 16 << 20,
		hub:        &hub{client: client},
		web:        &web{client: client},
		requests:   make(chan struct{}, maxRequests()),
		reserved:   inflight.NewLocal(func() chan struct{} { return make(chan struct{}, reservedRequests) }),
		cores:      inflight.NewLocal(func() chan struct{} { return make(chan struct{}, runtime.GOMAXPROCS(0)+1) }),
	}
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
func headerFor(f File, off, end int64) http.Header {
	h := http.Header{"Accept-Encoding": {f.acceptedEncoding()}} // if it is set, Go decompresses nothing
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

// check returns an error if a response isn't the bytes of f from off to end.
func (f File) check(resp *http.Response, off, end int64) error {
	size := resp.ContentLength
	if resp.StatusCode == http.StatusPartialContent {
		var first, last int64
		if _, err := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d/%d", &first, &last, &size); err != nil || first != off || last != min(end, size)-1 {
			return fmt.Errorf("the server sent %q instead of the bytes from %d to %d", resp.Header.Get("Content-Range"), off, end-1)
		}
	} else if off != 0 || end != f.Size {
		return errNoRanges
	}
	return f.compare(size, tagOf(resp.Header))
}

// compare returns an error if f has another size or tag than a server says.
func (f File) compare(size int64, tag string) error {
	if f.indexed != nil {
		return f.checkIndexed(size, tag)
	} else if size != f.Size || tag != f.Tag {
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
