// Package jsonstream reads large JSON documents with a [jsontext.Decoder], and limits the size of each value.
//
// The caller keeps only the values that it needs, and can stop at the first invalid one. [json.Unmarshal] would keep
// the whole document in memory, along with the decoded values, which can be fifty times larger.
package jsonstream

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
)

// maxValueBytes is the maximum encoded size of a single value.
const maxValueBytes = 64 << 10

var (
	errTruncated = errors.New("malformed JSON: the input is truncated")
	errTooLong   = fmt.Errorf("malformed JSON: a value exceeds the limit of %d bytes", maxValueBytes)
)

// Reader reads a single JSON document incrementally.
type Reader struct {
	in      input
	decoder *jsontext.Decoder
}

// input limits how far the decoder reads for the next value.
type input struct {
	io.LimitedReader
	err error // the reason why reading has failed, other than the end of the input
}

func (in *input) Read(p []byte) (int, error) {
	n, err := 0, errTooLong
	if in.N > 0 {
		n, err = in.LimitedReader.Read(p)
	}
	if err != io.EOF {
		in.err = err
	}
	return n, err
}

// New returns a Reader that reads from r.
func New(r io.Reader) *Reader {
	s := &Reader{in: input{LimitedReader: io.LimitedReader{R: r}}}
	s.decoder = jsontext.NewDecoder(&s.in, jsonv1.DefaultOptionsV1(), json.RejectUnknownMembers(true))
	return s
}

// limitedDecoder returns the decoder, and lets it read another maxValueBytes.
func (s *Reader) limitedDecoder() *jsontext.Decoder {
	s.in.N = maxValueBytes
	return s.decoder
}

// Object reads an object. It calls member for each name, and member must read the
// value. Duplicate names are an error.
func (s *Reader) Object(member func(name string) error) error {
	seen := map[string]bool{}
	return s.readItems("object", '{', '}', func() error {
		t, err := s.limitedDecoder().ReadToken()
		if err != nil {
			return s.translateError(err)
		}
		name := t.String()
		if seen[name] {
			return fmt.Errorf("malformed JSON: duplicate object key %q", name)
		}
		seen[name] = true
		return member(name)
	})
}

// Array reads an array. It calls element once per element, and each call must consume one value.
func (s *Reader) Array(element func() error) error { return s.readItems("array", '[', ']', element) }

func (s *Reader) readItems(container string, begin, end jsontext.Kind, next func() error) error {
	switch t, err := s.limitedDecoder().ReadToken(); {
	case err != nil:
		return s.translateError(err)
	case t.Kind() != begin:
		return fmt.Errorf("malformed JSON: expected a JSON %s, but got %v", container, t)
	}
	for s.limitedDecoder().PeekKind() != end { // if PeekKind fails, the next read returns its error
		if err := next(); err != nil {
			return err
		}
	}
	_, err := s.decoder.ReadToken()
	return s.translateError(err)
}

// Value decodes the next value into v. It returns an error if the value exceeds about 64 KiB, or contains unknown
// fields.
func (s *Reader) Value(v any) error {
	text, err := s.limitedDecoder().ReadValue()
	if err == nil {
		err = json.Unmarshal(text, v, s.decoder.Options())
	}
	return s.translateError(err)
}

// Skip skips the next value. It may have any length.
func (s *Reader) Skip() error {
	s.in.N = math.MaxInt64
	return s.translateError(s.decoder.SkipValue())
}

// End reads the rest of the input, and returns an error unless it is all white space.
func (s *Reader) End() error {
	switch t, err := s.limitedDecoder().ReadToken(); {
	case err == io.EOF:
		return nil
	case err != nil:
		return s.translateError(err)
	default:
		return fmt.Errorf("malformed JSON: unexpected %v after the top-level value", t)
	}
}

// translateError converts the decoder's error into a clearer one. It returns nil and file errors unchanged.
func (s *Reader) translateError(err error) error {
	if s.in.err != nil && errors.Is(err, s.in.err) {
		err = s.in.err // without the decoder's wrapper
	}
	_, isFileError := errors.AsType[*fs.PathError](err)
	switch {
	case err == nil || isFileError || err == errTooLong:
		return err
	case err == io.EOF || errors.Is(err, io.ErrUnexpectedEOF):
		return errTruncated
	}
	if syntaxError, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		err = syntaxError.Err
	}
	return fmt.Errorf("malformed JSON: %w", err)
}
