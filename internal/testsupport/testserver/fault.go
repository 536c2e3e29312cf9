package testserver

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
)

// Fault runs before the handler. It returns the writer for the handler's answer, or nil if it
// has answered the request itself. i counts the requests since SetFault or Reset, from 0.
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

// If applies f to the requests that match.
func If(match func(*http.Request) bool, f Fault) Fault {
	return func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if !match(r) {
			return w
		}
		return f(i, w, r)
	}
}

// Hook calls f before the handler. It may block, or change the request or the answer's header.
func Hook(f func(http.ResponseWriter, *http.Request)) Fault {
	return func(_ int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		f(w, r)
		return w
	}
}

// NoRanges ignores the header Range, so that the handler sends whole files.
func NoRanges() Fault {
	return Hook(func(_ http.ResponseWriter, r *http.Request) { r.Header.Del("Range") })
}

// ETag gives all files this ETag, as if they had changed. A handler can override it.
func ETag(tag string) Fault {
	return Hook(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("ETag", `"`+tag+`"`) })
}

// Status refuses requests. The body is an error of S3 with the given code.
func Status(status int, code string) Fault {
	return func(_ int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		io.Copy(io.Discard, r.Body) // or a client that still sends may miss the answer
		refuse(w, status, code)
		return nil
	}
}

func refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>a message</Message></Error>", code)
}

// Hang sends nothing until the client gives up.
func Hang() Fault {
	return func(_ int, _ http.ResponseWriter, r *http.Request) http.ResponseWriter {
		io.Copy(io.Discard, r.Body) // only then does the server notice a closed connection
		<-r.Context().Done()
		return nil
	}
}

// LoseAnswer lets the handler do its work, and closes the connection in place of its answer.
func LoseAnswer() Fault {
	return func(_ int, w http.ResponseWriter, _ *http.Request) http.ResponseWriter { return loser{w} }
}

type loser struct{ http.ResponseWriter }

func (loser) Write([]byte) (int, error) { panic(http.ErrAbortHandler) }

func (loser) WriteHeader(status int) {
	if status >= http.StatusOK {
		panic(http.ErrAbortHandler)
	}
}

// Damage flips a bit of the body's byte at an offset.
func Damage(offset int) Fault { return spoil(offset, nil) }

// Cut closes the connection after n bytes of the body.
func Cut(n int) Fault { return spoil(n, func(*http.Request) {}) }

// Stall sends n bytes of the body, and then nothing until the client gives up.
func Stall(n int) Fault { return spoil(n, func(r *http.Request) { <-r.Context().Done() }) }

func spoil(offset int, beforeCut func(*http.Request)) Fault {
	return func(_ int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		return &spoiler{w, r, offset, beforeCut}
	}
}

// spoiler ends a body at an offset. If beforeCut is nil, it flips a bit there instead.
type spoiler struct {
	http.ResponseWriter
	request   *http.Request
	offset    int // from the next byte to be written
	beforeCut func(*http.Request)
}

func (s *spoiler) Write(b []byte) (int, error) {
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
