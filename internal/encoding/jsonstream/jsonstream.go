// Package jsonstream reads large JSON documents one value at a time.
//
// The caller keeps only the values that it needs, and can stop at the first invalid one. [encoding/json] would keep
// the whole document in memory, along with the decoded values, which can be fifty times larger.
package jsonstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
)

// maxValueBytes is the maximum encoded size of a single value.
const maxValueBytes = 64 << 10

// Reader reads a single JSON document incrementally.
type Reader struct {
	in   input
	json *json.Decoder
}

// input limits how far the decoder reads for the next value. It records why it ran out, because the decoder reports that
// with different errors in different releases of Go.
type input struct {
	io.LimitedReader
	end error // errTooLong or errTruncated, after the decoder has asked for more than it can get
}

func (in *input) Read(p []byte) (int, error) {
	n, err := in.LimitedReader.Read(p)
	if n > 0 && err == io.EOF {
		return n, nil // the decoder may need no more
	}
	if err == io.EOF && in.N == 0 {
		in.end = errTooLong
	} else if err == io.EOF {
		in.end = errTruncated
	}
	return n, err
}

// New returns a Reader that reads from r.
func New(r io.Reader) *Reader {
	s := &Reader{in: input{LimitedReader: io.LimitedReader{R: r}}}
	s.json = json.NewDecoder(&s.in)
	s.json.DisallowUnknownFields()
	return s
}

// Object reads an object. It calls member for each name, and member must read the
// value. Duplicate names are an error.
func (s *Reader) Object(member func(name string) error) error {
	seen := map[string]bool{}
	return s.readItems('{', "object", func() error {
		t, err := s.token()
		if err != nil {
			return err
		}
		name, _ := t.(string)
		if seen[name] {
			return fmt.Errorf("malformed JSON: duplicate object key %q", name)
		}
		seen[name] = true
		return member(name)
	})
}

// Array reads an array. It calls element once per element, and each call must consume one value.
func (s *Reader) Array(element func() error) error { return s.readItems('[', "array", element) }

func (s *Reader) readItems(open json.Delim, kind string, next func() error) error {
	switch t, err := s.token(); {
	case err != nil:
		return err
	case t != open:
		return fmt.Errorf("malformed JSON: expected a JSON %s, but got %v", kind, t)
	}
	for {
		s.in.N = maxValueBytes
		hasMore := s.json.More()
		if s.in.end != nil {
			return s.in.end
		}
		if !hasMore {
			break
		}
		if err := next(); err != nil {
			return err
		}
	}
	_, err := s.token() // the closing bracket
	return err
}

// Value decodes the next value into v. It returns an error if the value exceeds about 64 KiB, or contains unknown
// fields.
func (s *Reader) Value(v any) error {
	s.in.N = maxValueBytes
	return s.translateError(s.json.Decode(v))
}

// Skip skips the next value. It may have any length.
func (s *Reader) Skip() error {
	s.in.N = math.MaxInt64
	return s.translateError(s.json.Decode(&discardedValue{}))
}

type discardedValue struct{}

func (*discardedValue) UnmarshalJSON([]byte) error { return nil }

// End reads the rest of the input, and returns an error unless it is all white space.
func (s *Reader) End() error {
	s.in.N = maxValueBytes
	switch t, err := s.json.Token(); {
	case err == io.EOF && s.in.end == errTruncated:
		return nil
	case err != nil:
		return s.translateError(err)
	default:
		return fmt.Errorf("malformed JSON: unexpected %v after the top-level value", t)
	}
}

func (s *Reader) token() (json.Token, error) {
	s.in.N = maxValueBytes
	t, err := s.json.Token()
	return t, s.translateError(err)
}

var (
	errTruncated = errors.New("malformed JSON: the input is truncated")
	errTooLong   = fmt.Errorf("malformed JSON: a value exceeds the limit of %d bytes", maxValueBytes)
)

// translateError converts a json.Decoder error into a clearer one. It returns nil and file errors unchanged.
func (s *Reader) translateError(err error) error {
	_, isFileError := errors.AsType[*fs.PathError](err)
	switch {
	case err == nil || isFileError:
		return err
	case s.in.end != nil:
		return s.in.end
	case errors.Is(err, io.ErrUnexpectedEOF): // from the underlying reader, such as a decompressor
		return errTruncated
	}
	return fmt.Errorf("malformed JSON: %w", err)
}
