// Package jobs runs a stream's transform in Python workers, as a stage of the Go pipeline. The Python side is
// python/shardfeed/_feed/jobs.py.
//
// A job is one call to pipeline.Streaming.Transform. The pipeline calls [Transform.Run] with a batch of raw rows. Run
// encodes them, adds the job to the [Queue], and blocks until a worker returns the result. The pipeline makes several
// calls concurrently, which keeps several workers busy.
//
// # Workers pull jobs
//
// Each worker registers with [Queue.Register], and has a dedicated socket. Whenever it sends a result, it receives
// the oldest waiting job in response; its first result is empty. A worker thus has at most one job at a time, and a
// slow worker simply gets fewer jobs. A Loader without workers registers its main process as the worker
// [MainProcess], and runs jobs while it waits for a batch.
//
// A job is waiting, running or done. Any worker can run it, because the job includes the seed of each row. If the
// worker's socket closes, the job returns to the front of the queue. If the pipeline cancels the call, a waiting job
// is dropped, and the result of a running job is ignored.
//
// The workers that Python starts together form a pool. When worker 0 of a new pool registers, Go shuts down the old
// pool by closing its sockets. If a worker exits unexpectedly, Go shuts down the rest of its pool, and every read
// that uses a context from [Queue.Watch] fails with a [WorkerExitError] instead of blocking forever.
//
// For example, jobs A, B and C are waiting, and workers 0 and 1 take A and B. Worker 1 returns B, and gets C. Then
// worker 0 is killed. Go shuts down worker 1 and requeues A and C, and the training loop gets an error that
// identifies the rows of A. The next iteration starts a new pool, which runs the jobs that are still needed.
//
// # Encoding
//
// Integers are int64 in native byte order. A worker sends each result prefixed by its size. A job is framed like the
// result of a call in package feed.
//
// Jobs and results consist of sections. A section is a length-prefixed byte string, padded with zeros to a multiple
// of 8 bytes. A job has two sections: a JSON-encoded [Job], and the seed of each row. The rows follow, encoded by
// package rows. A result has one section with a JSON-encoded [Result], and then two per column: the int32 offsets and
// the values.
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

// Job is the header sent to a worker with a batch of rows. It specifies which transform to run, and how.
type Job struct {
	Transform int      // index into the Loader's transforms
	Packed    bool     // whether the output will be packed
	PerToken  []string // the per-token columns, once known (pipeline.Rows.Keep)
	Optional  []string // the per-token columns that a document may omit
	Keep      []string // the columns listed in pipeline.Packing.Keep
	Tokens    string   // the token column (pipeline.Packing.Column)
	Trial     bool     // whether the job runs only to discover the output columns: see engine.Rows.IsTrial
	Origins   bool     // if true, an invalid __input__ is an error, instead of being reported as unknown
}

// Result is the header of a worker's response to a job.
type Result struct {
	Columns   []batch.Field // the output columns; all are ragged, and Shape describes one element
	LeftOut   []string      // columns omitted because they cannot be packed: see engine.Rows.LeaveOut
	Inputs    []byte        // int32 indices for pipeline.Rows.SetInputs, or nil; a JSON list would be slow to parse
	Bad       []Bad
	Seconds   float64 // elapsed time of the job
	Computing float64 // the part of Seconds during which the job needed a CPU core
	Warning   string
	// Remembers is a warning that the transform is stateful. Each worker may blame a different variable, so only the
	// first warning is reported.
	Remembers string
	// Defer asks Go to leave JPEG files undecoded in later jobs. It is false if the transform needs their pixels.
	Defer bool
}

// inputIndices decodes r.Inputs, which gives the index of the input row that produced each output row.
func (r Result) inputIndices() []int {
	if r.Inputs == nil {
		return nil
	}
	inputs := make([]int, len(r.Inputs)/4)
	for i := range inputs {
		inputs[i] = int(int32(binary.NativeEndian.Uint32(r.Inputs[4*i:])))
	}
	return inputs
}

// Bad describes an exception that the transform raised during a job.
type Bad struct {
	Row    int    // index of the failing row, or -1 if no single row is responsible
	Why    string // the exception's type and message
	Pickle []byte
	Fatal  bool // if true, the row cannot be skipped, regardless of Options.SkipBad
}

var errMalformed = errors.New("feed: a worker's result is malformed; " +
	"check that the Python package and the shardfeed command are the same version")

// readResult reads one length-prefixed result from a worker. A worker sends an empty result to request its first job.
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

func appendSection(dst, section []byte) []byte {
	dst = binary.NativeEndian.AppendUint64(dst, uint64(len(section)))
	dst = append(dst, section...)
	return append(dst, make([]byte, -len(section)&7)...)
}

// nextSection splits off the first section of message: a length-prefixed byte string, padded to a multiple of 8
// bytes. ok is false if message is malformed.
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

// parseResult parses a worker's response to a job with the given number of input rows. The data of the returned
// columns aliases message.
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

// nextColumn decodes the offsets and values of one column from the start of message, and returns the remaining bytes.
// ok is false if message is malformed.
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
