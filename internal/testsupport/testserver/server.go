// Package testserver is the HTTP server of this module's tests. The command must not import it: its
// benchmarks use package loopback, on which this one builds.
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

	"github.com/shardfeed/shardfeed/internal/remote/loopback"
)

// T is the subset of testing.TB that this package needs. A server is closed when its test ends. Outside of tests,
// pass nil and call Close explicitly.
type T interface {
	Cleanup(func())
	Setenv(name, value string)
}

// Server is a test HTTP server that records requests and can inject faults. It is safe for concurrent use.
type Server struct {
	*httptest.Server
	*loopback.Recorder
}

// Request describes a recorded HTTP request.
type Request = loopback.Request

// Start starts an HTTP server that serves h.
func Start(t T, h http.Handler) *Server {
	return start(t, h, (*httptest.Server).Start)
}

// Dir starts an HTTP server that serves the files in dir.
func Dir(t T, dir string) *Server {
	return Start(t, http.FileServer(http.Dir(dir)))
}

// StartTLS starts an HTTPS server that prefers HTTP/2. It always uses the same certificate.
func StartTLS(t T, h http.Handler) *Server {
	return start(t, h, func(s *httptest.Server) {
		s.EnableHTTP2 = true
		s.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
		// Discard the log messages about handshakes that clients cancel.
		s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
		s.StartTLS()
	})
}

// StartOn starts a server on l, which may be an in-memory listener for use with testing/synctest.
func StartOn(t T, l net.Listener, h http.Handler) *Server {
	return start(t, h, func(s *httptest.Server) {
		s.Listener.Close()
		s.Listener = l
		s.Start()
	})
}

func start(t T, h http.Handler, listen func(*httptest.Server)) *Server {
	s := &Server{Recorder: loopback.NewRecorder(h)}
	s.Server = httptest.NewUnstartedServer(s.Recorder)
	listen(s.Server)
	if t != nil {
		t.Cleanup(s.Close)
	}
	return s
}

// SetFault applies f to all subsequent requests, and clears the recorded requests. A nil f removes the fault.
func (s *Server) SetFault(f Fault) { s.SetHook(loopback.Hook(f)) }
