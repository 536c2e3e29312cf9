package json

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
)

// tokenReader incrementally reads a JSON file that may be larger than memory. It stores the first error in err, and
// then behaves as if the input had ended.
type tokenReader struct {
	*text.Lines
	ctx context.Context
	err error
}

var errSyntax = errors.New("invalid JSON")

// peek skips white space, and returns the next byte, or 0 at the end.
func (s *tokenReader) peek() byte {
	for s.err == nil {
		rest := bytes.TrimLeft(s.Text, " \t\r\n")
		s.NextLine += bytes.Count(s.Text[:len(s.Text)-len(rest)], newline)
		s.Text = rest
		if len(rest) > 0 {
			return rest[0]
		} else if s.EOF {
			break
		}
		s.err = s.Fill()
	}
	return 0
}

// fail records err with the current file name and line number, which stops further reading. It does nothing if an
// error is already recorded.
func (s *tokenReader) fail(err error) {
	if s.err == nil {
		s.err = s.File.Err(fmt.Errorf("line %d: %w", s.NextLine, err))
	}
}

func (s *tokenReader) failUnexpected(want string) {
	if len(s.Text) == 0 {
		s.fail(format.Mark(format.ExplainEOF(io.EOF), errSyntax))
	} else {
		s.fail(fmt.Errorf("%w: found %q, expected %s", errSyntax, s.Text[:min(len(s.Text), 10)], want))
	}
}

func (s *tokenReader) expect(c byte) {
	if s.peek() == c {
		s.Text = s.Text[1:]
	} else {
		s.failUnexpected(string(c))
	}
}

// readValue consumes the next JSON value, and returns its text without validating it. The result is valid only until
// the next read.
func (s *tokenReader) readValue() (value []byte) {
	if s.peek() == 0 || bytes.ContainsAny(s.Text[:1], ",]}") {
		s.failUnexpected("a value")
		return nil
	}
	value, s.err = s.Record(s.ctx, valueLength)
	if s.err != nil && s.ctx.Err() == nil && len(s.Text) > text.MaxLine {
		s.err = s.File.Err(fmt.Errorf("line %d: the column or row exceeds the size limit of %d bytes; "+
			"save column-oriented data as JSON Lines, or check for a missing closing quote", s.NextLine, text.MaxLine))
	}
	return value
}

// entries iterates over the next JSON object or array. It yields each key, or "" for each array element. The caller
// must consume the corresponding value.
func (s *tokenReader) entries(yield func(key string) bool) {
	open := s.peek()
	if open != '{' && open != '[' {
		s.fail(fault.Optionf("expected a JSON array or object containing the rows; check Options.Field and Options.Orient"))
		return
	}
	s.expect(open)
	for first := true; s.peek() != open+2; first = false {
		if !first {
			s.expect(',')
		}
		var key []byte
		if open == '{' {
			if s.peek() != '"' {
				s.failUnexpected("an object key")
				return
			}
			name := scanner{text: s.readValue(), lenient: true}
			if s.err != nil {
				return
			}
			text, err := name.readString()
			key = bytes.Clone(text)
			if err != nil {
				s.fail(format.Mark(err, errSyntax))
			}
			s.expect(':')
		}
		if s.err != nil || !yield(string(key)) {
			return
		}
	}
	s.expect(open + 2)
}

// skipValue skips the next JSON value. It skips arrays and objects one entry at a time, so they need not fit in
// memory as a whole.
func (s *tokenReader) skipValue() {
	if c := s.peek(); c != '{' && c != '[' {
		s.readValue()
		return
	}
	for range s.entries {
		s.readValue()
	}
}

// readAtPath advances to the value at a dotted path such as "result.rows", and calls read to consume it. It skips all
// other members of the enclosing objects.
func (s *tokenReader) readAtPath(path string, read func()) {
	if path == "" {
		read()
		return
	}
	var otherKeys []string
	found := false
	for key := range s.entries {
		switch {
		case key == path && found:
			s.fail(fmt.Errorf("duplicate key %q in a JSON object; remove one of the entries", key))
		case key == path:
			found = true
			read()
		case !found && len(path) > len(key) && path[:len(key)+1] == key+"." && s.peek() == '{':
			found = true
			s.readAtPath(path[len(key)+1:], read)
		default:
			s.skipValue()
			if key != "" && len(otherKeys) < 20 {
				otherKeys = append(otherKeys, key)
			}
		}
	}
	if !found {
		s.fail(fault.Optionf("key %q not found (available keys: %q); check Options.Field and Options.Orient", path, otherKeys))
	}
}

// valueLength returns the length of the JSON value at the start of text, or -1 if the value may extend beyond the end
// of text.
func valueLength(text []byte) int {
	switch text[0] {
	case '{', '[':
		return objectLength(text, true)
	case '"':
		for i := 1; i < len(text); i++ {
			if text[i] == '"' {
				return i + 1
			} else if text[i] == '\\' {
				i++
			}
		}
		return -1
	}
	for i, c := range text {
		isDelimiter := c == ',' || c == ']' || c == '}'
		if isDelimiter || c <= ' ' && i > 0 {
			return i
		}
	}
	return -1
}
