// Package testserver is the HTTP server of this module's tests and benchmarks.
//
// A [Server] runs any handler on loopback, records the requests, and injects a [Fault] on demand:
//
//	s := testserver.Dir(t, dir)
//	s.SetFault(testserver.First(2, testserver.Cut(100)))
//	// Read s.URL + "/a.csv" here.
//	requests, bytes := len(s.Requests("a.csv")), s.Bytes("a.csv")
//
// A [Bucket] is a handler that serves objects as S3 does.
package testserver

import (
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
)

// T is the part of testing.TB that this package needs. A server closes when its test ends.
// A program passes nil, and calls Close.
type T interface {
	Cleanup(func())
	Setenv(name, value string)
}

// Server is a running server. Its methods are safe for concurrent use.
type Server struct {
	*httptest.Server
	handler http.Handler

	mu       sync.Mutex
	fault    Fault
	requests []*Request
}

// Request is the record of a request.
type Request struct {
	Method, Path string
	Range        string // the header
	Bytes        int64  // of the answer's body, so far
}

// Start starts a server.
func Start(t T, h http.Handler) *Server {
	return start(t, h, (*httptest.Server).Start)
}

// Dir starts a server of the files in a directory.
func Dir(t T, dir string) *Server {
	return Start(t, http.FileServer(http.Dir(dir)))
}

// StartTLS starts a server that prefers HTTP/2. All such servers have the same certificate.
func StartTLS(t T, h http.Handler) *Server {
	return start(t, h, func(s *httptest.Server) {
		s.EnableHTTP2 = true
		s.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
		s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError) // clients cancel handshakes
		s.StartTLS()
	})
}

// StartOn starts a server on the caller's listener, such as one in memory for testing/synctest.
func StartOn(t T, l net.Listener, h http.Handler) *Server {
	return start(t, h, func(s *httptest.Server) {
		s.Listener.Close()
		s.Listener = l
		s.Start()
	})
}

func start(t T, h http.Handler, listen func(*httptest.Server)) *Server {
	s := &Server{handler: h}
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(s.serve))
	listen(s.Server)
	if t != nil {
		t.Cleanup(s.Close)
	}
	return s
}

// SetFault applies f to all later requests, and forgets the earlier ones. Nil means no fault.
func (s *Server) SetFault(f Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = f
	s.requests = nil
}

// Reset forgets the requests so far.
func (s *Server) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests = nil
}

// Requests returns the requests whose paths end in suffix, in the order of their arrival.
func (s *Server) Requests(suffix string) (found []Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.requests {
		if strings.HasSuffix(r.Path, suffix) {
			found = append(found, *r)
		}
	}
	return found
}

// Bytes returns the number of bytes sent for the paths that end in suffix.
func (s *Server) Bytes(suffix string) (sum int64) {
	for _, r := range s.Requests(suffix) {
		sum += r.Bytes
	}
	return sum
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	record := &Request{Method: r.Method, Path: r.URL.Path, Range: r.Header.Get("Range")}
	s.mu.Lock()
	fault, i := s.fault, len(s.requests)
	s.requests = append(s.requests, record)
	s.mu.Unlock()
	w = counter{w, &s.mu, record}
	if fault != nil {
		w = fault(i, w, r)
	}
	if w != nil {
		s.handler.ServeHTTP(w, r)
	}
}

// counter adds the bytes of an answer to the request's record.
type counter struct {
	http.ResponseWriter
	mu     *sync.Mutex
	record *Request
}

func (c counter) Write(b []byte) (int, error) {
	c.mu.Lock()
	c.record.Bytes += int64(len(b)) // first, so that a client finds what it has received
	c.mu.Unlock()
	return c.ResponseWriter.Write(b)
}

func (c counter) Unwrap() http.ResponseWriter { return c.ResponseWriter }
