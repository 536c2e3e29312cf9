// Package relay forwards the output of several processes line by line, so that their output is not interleaved within
// a line.
package relay

import (
	"bytes"
	"slices"
)

// maxLine is the length in bytes at which an unterminated line is flushed instead of being buffered further.
const maxLine = 1 << 20

// lineBuffer splits a byte stream into lines and adds a prefix to each line.
type lineBuffer struct {
	prefix      string
	buf         []byte // the lines returned by the last call, followed by a partial line
	completeLen int    // length of the complete lines at the start of buf
}

// add appends b to the buffer and returns any newly completed lines. The result is valid until the next call.
func (l *lineBuffer) add(b []byte) []byte {
	l.buf = slices.Delete(l.buf, 0, l.completeLen)
	l.completeLen = 0
	for line := range bytes.Lines(b) {
		if len(l.buf) == l.completeLen {
			l.buf = append(l.buf, l.prefix...)
		}
		l.buf = append(l.buf, line...)
		switch {
		case line[len(line)-1] == '\n':
			l.completeLen = len(l.buf)
		case len(l.buf)-l.completeLen >= maxLine:
			l.flush()
		}
	}
	return l.buf[:l.completeLen]
}

// flush terminates the buffered partial line, if any, with a newline and returns it.
func (l *lineBuffer) flush() []byte {
	start := l.completeLen
	if len(l.buf) > l.completeLen {
		l.buf = append(l.buf, '\n')
		l.completeLen = len(l.buf)
	}
	return l.buf[start:]
}
