package remote

import (
	"context"
	"fmt"
	"net/http"
	"strings"
)

// File holds the metadata needed to request a listed file.
type File struct {
	Name        string // the URL, without password or signature
	Size        int64
	Tag         string // version tag, which changes with the content
	Address     string // full URL, including secrets, for a file on a web server
	Commit      string // Git commit, for a file on the Hugging Face Hub
	AcceptsGzip bool   // whether to request a gzipped object without decompression
}

// AcceptedEncoding returns the value of the Accept-Encoding header for requests for f.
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

// Server downloads files from one kind of remote storage.
type Server interface {
	// Request sends a GET or HEAD request for the bytes [off, end) of f, or for the whole file if end is 0. The
	// response has status 200 or 206, and the caller must close its body. Error responses are returned as a
	// *StatusError.
	Request(ctx context.Context, method string, f File, off, end int64) (*http.Response, error)
}

// HeaderFor returns the headers that request the bytes [off, end) of f, or the whole file if end is 0.
func HeaderFor(f File, off, end int64) http.Header {
	h := http.Header{"Accept-Encoding": {f.AcceptedEncoding()}} // this also disables Go's transparent decompression
	if end > 0 {
		h.Set("Range", fmt.Sprintf("bytes=%d-%d", off, end-1))
	}
	return h
}

// Send sends req, and returns the response if its status is 200 or 206. For any other status, it returns a
// *StatusError whose message ends with the result of advice.
func Send(c *http.Client, req *http.Request, advice func(*http.Response) string) (*http.Response, error) {
	resp, err := c.Do(req)
	if err != nil {
		return nil, TransportError(err)
	}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusPartialContent {
		return resp, nil
	}
	resp.Body.Close()
	return nil, &StatusError{
		Status: resp.StatusCode,
		Code:   resp.Header.Get("X-Error-Code"),
		Text:   StatusMessage(resp.StatusCode) + advice(resp),
		After:  RetryAfter(resp),
	}
}

// TagOf returns the version tag in the response headers h: the unquoted ETag, or Last-Modified if there is no ETag.
func TagOf(h http.Header) string {
	if tag := strings.Trim(h.Get("ETag"), `"`); tag != "" {
		return tag
	}
	return h.Get("Last-Modified")
}
