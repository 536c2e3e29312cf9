// Package loopback serves HTTP on 127.0.0.1, and records each request and the size of its response.
//
// The benchmarks use a [Server] in place of an object store, to measure how much a rank downloads. They are part of
// the shardfeed command, so this package must not import testing or net/http/httptest. Tests use package testserver,
// which adds TLS and fault injection to a [Recorder].
package loopback

import (
	"net"
	"net/http"
	"strings"
	"sync"
)

// Server is an HTTP server on the loopback interface that records its requests.
type Server struct {
	*Recorder
	URL string // base URL, such as http://127.0.0.1:41234

	server http.Server
}

// Start serves h on a free port. The caller closes the server.
func Start(h http.Handler) (*Server, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	s := &Server{Recorder: NewRecorder(h), URL: "http://" + listener.Addr().String()}
	s.server.Handler = s.Recorder
	go s.server.Serve(listener)
	return s, nil
}

// Close stops the server, and closes its connections.
func (s *Server) Close() error { return s.server.Close() }

// Recorder is an http.Handler that records requests, and passes them to another handler. Its methods are
// safe for concurrent use.
type Recorder struct {
	handler http.Handler

	mu       sync.Mutex
	hook     Hook
	requests []*Request
}

// Request describes a recorded HTTP request.
type Request struct {
	Method, Path string
	Range        string // value of the Range header
	Bytes        int64  // response body bytes written so far
}

// Hook intercepts a request before the handler runs. It returns the ResponseWriter for the handler to use, or nil if
// it has responded itself. i is the zero-based index of the request since the last SetHook or Reset.
type Hook func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter

// NewRecorder returns a Recorder that passes requests to h.
func NewRecorder(h http.Handler) *Recorder { return &Recorder{handler: h} }

// SetHook installs h for all subsequent requests, and clears the recorded requests. A nil h removes the hook.
func (rec *Recorder) SetHook(h Hook) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.hook = h
	rec.requests = nil
}

// Reset clears the recorded requests.
func (rec *Recorder) Reset() {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.requests = nil
}

// Requests returns the requests whose paths end in suffix, in the order of their arrival.
func (rec *Recorder) Requests(suffix string) (found []Request) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	for _, r := range rec.requests {
		if strings.HasSuffix(r.Path, suffix) {
			found = append(found, *r)
		}
	}
	return found
}

// Bytes returns the number of bytes sent for the paths that end in suffix.
func (rec *Recorder) Bytes(suffix string) (sum int64) {
	for _, r := range rec.Requests(suffix) {
		sum += r.Bytes
	}
	return sum
}

// ServeHTTP implements http.Handler.
func (rec *Recorder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	record := &Request{Method: r.Method, Path: r.URL.Path, Range: r.Header.Get("Range")}
	rec.mu.Lock()
	hook, i := rec.hook, len(rec.requests)
	rec.requests = append(rec.requests, record)
	rec.mu.Unlock()
	w = countingWriter{w, &rec.mu, record}
	if hook != nil {
		w = hook(i, w, r)
	}
	if w != nil {
		rec.handler.ServeHTTP(w, r)
	}
}

// countingWriter is an http.ResponseWriter that adds the size of the response body to record.Bytes.
type countingWriter struct {
	http.ResponseWriter
	mu     *sync.Mutex
	record *Request
}

// Write updates the byte count before sending b, so that the count never lags behind what the client has received.
func (c countingWriter) Write(b []byte) (int, error) {
	c.mu.Lock()
	c.record.Bytes += int64(len(b))
	c.mu.Unlock()
	return c.ResponseWriter.Write(b)
}

func (c countingWriter) Unwrap() http.ResponseWriter { return c.ResponseWriter }
