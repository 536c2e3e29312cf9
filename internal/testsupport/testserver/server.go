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

// T is the part of testing.TB that this package needs. A server closes when its test ends.
// A program passes nil, and calls Close.
type T interface {
	Cleanup(func())
	Setenv(name, value string)
}

// Server is a running server. Its methods are safe for concurrent use.
type Server struct {
	*httptest.Server
	*loopback.Recorder
}

// Request is the record of a request.
type Request = loopback.Request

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
	s := &Server{Recorder: loopback.NewRecorder(h)}
	s.Server = httptest.NewUnstartedServer(s.Recorder)
	listen(s.Server)
	if t != nil {
		t.Cleanup(s.Close)
	}
	return s
}

// SetFault applies f to all later requests, and forgets the earlier ones. Nil means no fault.
func (s *Server) SetFault(f Fault) { s.SetHook(loopback.Hook(f)) }
