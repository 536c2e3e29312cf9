package testserver

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
)

// Fault intercepts a request before the handler runs. It returns the ResponseWriter for the handler to use, or nil if
// it has responded itself. i is the zero-based index of the request since the last SetFault or Reset.
type Fault func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter

// First applies f to the first n requests.
func First(n int, f Fault) Fault {
	return func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if i >= n {
			return w
		}
		return f(i, w, r)
	}
}

// If applies f to the requests for which match returns true.
func If(match func(*http.Request) bool, f Fault) Fault {
	return func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if !match(r) {
			return w
		}
		return f(i, w, r)
	}
}

// Hook returns a Fault that calls f before the handler. f may block, or modify the request or the response headers.
func Hook(f func(http.ResponseWriter, *http.Request)) Fault {
	return func(_ int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		f(w, r)
		return w
	}
}

// NoRanges returns a Fault that removes the Range header, so that the handler sends whole files.
func NoRanges() Fault {
	return Hook(func(_ http.ResponseWriter, r *http.Request) { r.Header.Del("Range") })
}

// ETag returns a Fault that sets the ETag of every response to tag, as if the files had changed. The handler can
// override it.
func ETag(tag string) Fault {
	return Hook(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("ETag", `"`+tag+`"`) })
}

// Status returns a Fault that responds with the given HTTP status and S3 error code.
func Status(status int, code string) Fault {
	return func(_ int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		io.Copy(io.Discard, r.Body) // a client that is still sending could otherwise miss the response
		writeError(w, status, code)
		return nil
	}
}

func writeError(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>a message</Message></Error>", code)
}

// Hang returns a Fault that never responds, and blocks until the client disconnects.
func Hang() Fault {
	return func(_ int, _ http.ResponseWriter, r *http.Request) http.ResponseWriter {
		io.Copy(io.Discard, r.Body) // the server detects a disconnect only after the body is read
		<-r.Context().Done()
		return nil
	}
}

// DropResponse returns a Fault that lets the handler process the request, but closes the connection instead of
// sending the response.
func DropResponse() Fault {
	return func(_ int, w http.ResponseWriter, _ *http.Request) http.ResponseWriter { return abortingWriter{w} }
}

type abortingWriter struct{ http.ResponseWriter }

func (abortingWriter) Write([]byte) (int, error) { panic(http.ErrAbortHandler) }

func (abortingWriter) WriteHeader(status int) {
	if status >= http.StatusOK {
		panic(http.ErrAbortHandler)
	}
}

// Damage returns a Fault that flips one bit of the response body at the given byte offset.
func Damage(offset int) Fault { return bodyFault(offset, nil) }

// Cut returns a Fault that closes the connection after n bytes of the response body.
func Cut(n int) Fault { return bodyFault(n, func(*http.Request) {}) }

// Stall returns a Fault that sends n bytes of the response body, and then blocks until the client disconnects.
func Stall(n int) Fault { return bodyFault(n, func(r *http.Request) { <-r.Context().Done() }) }

func bodyFault(offset int, beforeCut func(*http.Request)) Fault {
	return func(_ int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		return &faultyWriter{w, r, offset, beforeCut}
	}
}

// faultyWriter is an http.ResponseWriter that injects a fault at a given offset in the body. It calls beforeCut and
// aborts the response or, if beforeCut is nil, flips one bit.
type faultyWriter struct {
	http.ResponseWriter
	request   *http.Request
	offset    int // bytes remaining until the fault
	beforeCut func(*http.Request)
}

func (s *faultyWriter) Write(b []byte) (int, error) {
	if s.offset >= 0 && s.offset < len(b) {
		if s.beforeCut != nil {
			s.ResponseWriter.Write(b[:s.offset])
			http.NewResponseController(s.ResponseWriter).Flush()
			s.beforeCut(s.request)
			panic(http.ErrAbortHandler)
		}
		b = bytes.Clone(b)
		b[s.offset] ^= 1
	}
	s.offset -= len(b)
	return s.ResponseWriter.Write(b)
}
