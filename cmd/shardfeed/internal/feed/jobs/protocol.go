// Package jobs lets Python's workers run the transform of a stream, in the middle of Go's pipeline. Python's side
// is python/shardfeed/_feed/jobs.py.
//
// A job is one call of pipeline.Streaming.Transform. The pipeline calls [Transform.Run] with some raw rows. Run
// encodes them, adds the job to the [Queue], and blocks until a worker has returned the result. The pipeline makes
// several such calls at once, which keeps several workers busy.
//
// # Workers pull jobs
//
// A worker joins with [Queue.Enlist], and has a socket of its own. It sends a result, and gets the oldest waiting
// job as the answer. So it has at most one job, and a slow worker simply gets fewer. Its first result is empty. A
// Loader without workers enlists its own process as the worker [Loop], and does jobs while it waits for a batch.
//
// A job is waiting, running or done. It doesn't matter which worker runs it, because the job has the seed of
// each row. If its worker's socket closes, it goes back to the front of the queue. If the pipeline cancels the
// call, a waiting job is dropped, and the result of a running one is ignored.
//
// The workers that Python starts together are a crew. When worker 0 of a new crew enlists, Go dismisses the old
// crew by closing its sockets. If a worker ends by itself, Go dismisses the rest of its crew, and each read that
// runs under [Queue.Watch] fails with an [EndedError], instead of waiting forever.
//
// For example, jobs A, B and C wait, and workers 0 and 1 take A and B. Worker 1 returns B, and gets C. Then worker
// 0 is killed. Go dismisses worker 1, A and C wait again, and Python's loop gets an error that names the rows of A.
// The next loop starts a new crew, which takes the jobs that are still wanted.
//
// # Encoding
//
// Numbers are int64 in the machine's byte order. A worker sends the size of its result, and then the result. A job
// is framed like the result of a call in package feed.
//
// Both consist of sections. A section has its size, its bytes, and zeros up to a multiple of 8 bytes. A job has
// two: a [Job] in JSON, and the seed of each row. The rows follow, as a payload of package rows. A result has a
// [Result] in JSON, and then two sections for each column: its offsets, as int32, and its values.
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
	PerToken  []string // pipeline.Rows.Keep
	Optional  []string // as in pipeline.Rows
	Keep      []string // pipeline.Packing.Keep
	Tokens    string   // pipeline.Packing.Column
	Trial     bool     // whether the result only shows the columns: see AsTrial
	Origins   bool     // whether a wrong __input__ is an error. Otherwise Result.Inputs calls it unknown.
}

// Result describes what a worker has made of a job.
type Result struct {
	Columns   []batch.Field // all are ragged, and have the shape of an item
	LeftOut   []string      // see pipeline.Rows.LeaveOut
	Inputs    []byte        // the argument of pipeline.Rows.SetInputs as int32, or nil; a JSON list would be slow to parse
	Bad       []Bad
	Seconds   float64 // how long the job has taken
	Computing float64 // for how many of those seconds it has needed a core
	Warning   string
	// Remembers is a warning that the transform remembers rows. Each worker may name another variable,
	// so only the first is passed on.
	Remembers string
	// Defer asks Go to leave JPEG files undecoded in later jobs. It is false if the transform needs their pixels.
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
	Fatal  bool // if set, Options.SkipBad can't skip it
}

var errMalformed = errors.New("feed: a worker's result is malformed; " +
	"check that the Python package and the shardfeed command are the same version")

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

func appendSection(to, section []byte) []byte {
	to = binary.NativeEndian.AppendUint64(to, uint64(len(section)))
	to = append(to, section...)
	return append(to, make([]byte, -len(section)&7)...)
}

// nextSection returns the first section of a message, and what follows it.
func nextSection(message []byte) (section, rest []byte, ok bool) {
	if len(message) < 8 || len(message)%8 != 0 {
		return nil, nil, false
	}
	size, rest := binary.NativeEndian.Uint64(message), message[8:]
	if size > uint64(len(rest)) {
		return nil, nil, false
	}
	return rest[:size:size], rest[size+-size&7:], true
}

// parseResult parses the result of a job that had the given number of rows. The columns refer to message.
func parseResult(message []byte, rows int) (r Result, columns []batch.Column, err error) {
	text, message, ok := nextSection(message)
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
		if c, message, ok = nextColumn(message, field); !ok || len(columns) > 0 && c.Rows != columns[0].Rows {
			return r, nil, errMalformed
		}
		columns = append(columns, c)
	}
	if len(message) > 0 {
		return r, nil, errMalformed
	}
	return r, columns, nil
}

// nextColumn returns the first column of a message, and what follows it.
func nextColumn(message []byte, field batch.Field) (c batch.Column, rest []byte, ok bool) {
	offsets, rest, _ := nextSection(message)
	if c.Data, rest, ok = nextSection(rest); !ok || len(offsets) < 4 || len(offsets)%4 != 0 {
		return c, nil, false
	}
	c.Field = batch.Field{Name: field.Name, Type: field.Type, Shape: append([]int{-1}, field.Shape...)}
	c.Rows = len(offsets)/4 - 1
	c.Offsets = make([]int32, c.Rows+1)
	for i := range c.Offsets {
		c.Offsets[i] = int32(binary.NativeEndian.Uint32(offsets[4*i:]))
	}
	size := int64(c.Item().RowBytes())
	ok = size > 0 && c.Offsets[0] == 0 && slices.IsSorted(c.Offsets) && int64(c.Offsets[c.Rows])*size == int64(len(c.Data))
	return c, rest, ok
}
