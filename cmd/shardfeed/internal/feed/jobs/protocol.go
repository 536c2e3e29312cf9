// Package jobs runs the transform of a stream in Python. A job is one call of
// pipeline.Streaming.Transform. python/shardfeed/_workers/jobs.py does the jobs.
//
// Numbers are int64 in the byte order of the machine. A worker sends the size of its last job's
// result, and that result. At first, it sends the size 0. The answer is the next job, framed like
// the result of a call in package feed.
//
// A job and a result consist of parts. Each part has its size, its bytes, and zeros up to a multiple
// of 8. The parts of a job are a [Job] in JSON and the seed of each row. The payload of package
// rows follows them. The parts of a result are a [Result] in JSON, and for each column its offsets
// (int32) and its values.
package jobs

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// Job says what to do with some rows.
type Job struct {
	Transform int      // the index among the Loader's transforms
	Packed    bool     // as in pipeline.Rows
	Keep      []string // as in pipeline.Rows
	Tokens    string   // pipeline.Packing.Column
	Trial     bool     // see AsTrial
	Origins   bool     // whether to set Result.Inputs
}

// Result describes what a worker has made of a job.
type Result struct {
	Columns []batch.Field // without a shape: all are ragged
	Inputs  []byte        // int32 for pipeline.Rows.SetInputs, or nil; a list of JSON takes long to parse
	Bad     []Bad
	Seconds float64 // that the job has taken
	Warning string
	// Defer asks for undecoded photos in later jobs. It is false if the transform needs their pixels.
	Defer bool
}

// inputs decodes Inputs.
func (r Result) inputs() []int {
	if r.Inputs == nil {
		return nil
	}
	inputs := make([]int, len(r.Inputs)/4)
	for i := range inputs {
		inputs[i] = int(int32(binary.NativeEndian.Uint32(r.Inputs[4*i:])))
	}
	return inputs
}

// Bad is an exception for a row of a job.
type Bad struct {
	Row    int    // or -1 if no single row causes it
	Why    string // its type and message
	Pickle []byte
	Fatal  bool // whether Options.SkipBad doesn't cover it
}

var errMalformed = errors.New("feed: a worker's result is malformed: the Python package may have another version than the command")

// readResult reads a worker's result, which is empty if it has had no job.
func readResult(r io.Reader) ([]byte, error) {
	var size int64
	if err := binary.Read(r, binary.NativeEndian, &size); err != nil {
		return nil, err
	}
	if size < 0 || size > min(math.MaxInt, 1<<36) {
		return nil, errMalformed
	}
	result := make([]byte, size)
	_, err := io.ReadFull(r, result)
	return result, err
}

func appendPart(to, part []byte) []byte {
	to = binary.NativeEndian.AppendUint64(to, uint64(len(part)))
	to = append(to, part...)
	return append(to, make([]byte, -len(part)&7)...)
}

// cutPart returns the first part of a message, and what follows it.
func cutPart(message []byte) (part, rest []byte, ok bool) {
	if len(message) < 8 || len(message)%8 != 0 {
		return nil, nil, false
	}
	size, rest := binary.NativeEndian.Uint64(message), message[8:]
	if size > uint64(len(rest)) {
		return nil, nil, false
	}
	return rest[:size:size], rest[size+-size&7:], true
}

// parseResult parses the result of a job with so many rows. The columns refer to message.
func parseResult(message []byte, rows int) (r Result, columns []batch.Column, err error) {
	text, message, ok := cutPart(message)
	if !ok {
		return r, nil, errMalformed
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, nil, fmt.Errorf("%w: %v", errMalformed, err)
	}
	if slices.ContainsFunc(r.Bad, func(bad Bad) bool { return bad.Row < -1 || bad.Row >= rows }) {
		return r, nil, errMalformed
	}
	for _, field := range r.Columns {
		var c batch.Column
		if c, message, ok = cutColumn(message, field); !ok || len(columns) > 0 && c.Rows != columns[0].Rows {
			return r, nil, errMalformed
		}
		columns = append(columns, c)
	}
	if len(message) > 0 {
		return r, nil, errMalformed
	}
	return r, columns, nil
}

// cutColumn returns the first column of a message, and what follows it.
func cutColumn(message []byte, field batch.Field) (c batch.Column, rest []byte, ok bool) {
	offsets, rest, _ := cutPart(message)
	if c.Data, rest, ok = cutPart(rest); !ok || len(offsets) < 4 || len(offsets)%4 != 0 {
		return c, nil, false
	}
	c.Field = batch.Field{Name: field.Name, Type: field.Type, Shape: []int{-1}}
	c.Rows = len(offsets)/4 - 1
	c.Offsets = make([]int32, c.Rows+1)
	for i := range c.Offsets {
		c.Offsets[i] = int32(binary.NativeEndian.Uint32(offsets[4*i:]))
	}
	size := int64(c.Type.Size())
	ok = size > 0 && c.Offsets[0] == 0 && slices.IsSorted(c.Offsets) && int64(c.Offsets[c.Rows])*size == int64(len(c.Data))
	return c, rest, ok
}
