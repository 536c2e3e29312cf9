package remote

import (
	"context"
	"fmt"
	"net/http"
	"strings"
)

// File has the facts about a listed file that a request needs.
type File struct {
	Name        string // its URL, without password or signature
	Size        int64
	Tag         string // changes when the content changes
	Address     string // the URL of a file on a web server, with its secrets
	Commit      string // of a file on the Hub
	AcceptsGzip bool   // whether to ask for the stored bytes of a gzipped object
}

// AcceptedEncoding returns the header Accept-Encoding for a request.
func (f File) AcceptedEncoding() string {
	if f.AcceptsGzip {
		return "gzip"
	}
	return "identity"
}

// IsGzipped reports whether a response has Content-Encoding: gzip.
func IsGzipped(resp *http.Response) bool {
	return strings.Contains(strings.ToLower(resp.Header.Get("Content-Encoding")), "gzip")
}

// Server is a kind of server that has files.
type Server interface {
	// Request sends a GET or HEAD request for a file, or for the bytes from off
	// to end if end isn't 0. The caller closes the body of the response, which
	// has status 200 or 206. If the server refuses, the error is a *Refusal.
	Request(ctx context.Context, method string, f File, off, end int64) (*http.Response, error)
}

// HeaderFor returns the header of a request for the bytes of a file from off to end, or
// for all if end is 0.
func HeaderFor(f File, off, end int64) http.Header {
	h := http.Header{"Accept-Encoding": {f.AcceptedEncoding()}} // if it is set, Go decompresses nothing
	if end > 0 {
		h.Set("Range", fmt.Sprintf("bytes=%d-%d", off, end-1))
	}
	return h
}

// Send sends a request. If the server refuses, advice returns the end of the error: what
// to do.
func Send(c *http.Client, req *http.Request, advice func(*http.Response) string) (*http.Response, error) {
	resp, err := c.Do(req)
	if err != nil {
		return nil, Unanswered(err)
	}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusPartialContent {
		return resp, nil
	}
	resp.Body.Close()
	return nil, &Refusal{Status: resp.StatusCode, Code: resp.Header.Get("X-Error-Code"), Text: Answered(resp.StatusCode) + advice(resp), After: RetryAfter(resp)}
}

// TagOf returns what changes when the content changes.
func TagOf(h http.Header) string {
	if tag := strings.Trim(h.Get("ETag"), `"`); tag != "" {
		return tag
	}
	return h.Get("Last-Modified")
}
