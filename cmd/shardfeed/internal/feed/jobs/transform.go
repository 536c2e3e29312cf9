package jobs

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// Exception is a Python exception raised by a transform.
type Exception struct {
	Location string // identifies the transform, the file and the row
	Message  string
	Pickle   []byte
}

// Error returns the exception's location and its cause.
func (e *Exception) Error() string { return e.Location + ": " + e.Message }

// Transform runs a stream's Python transform by submitting jobs to a Queue.
type Transform struct {
	Queue   *Queue
	Index   int // index into the Loader's transforms
	Name    string
	Packing engine.Packing // zero if the stream is not packed
	Origins bool           // see Job.Origins
	Keep    rows.Keep
	// Config configures how rows are read. Warnings from the workers are also passed to Config.Warn.
	Config engine.Config

	shouldDeferJPEGs  atomic.Bool // the most recent value of Result.Defer
	hasWarnedStateful atomic.Bool // whether the warning about a stateful transform has been issued

	mu     sync.Mutex
	reader *rows.Reader
	types  map[string]batch.Type // the initial type of each output column; used only for packing
}

// Run implements pipeline.Streaming.Transform. It blocks until a worker has transformed the rows.
func (t *Transform) Run(ctx context.Context, in engine.Rows) ([]batch.Column, error) {
	if in.Len() == 0 {
		return nil, nil
	}
	head, payload, err := t.encodeJob(ctx, in)
	if err != nil {
		return nil, err
	}
	message, err := t.Queue.submitAndWait(ctx, t.describeLocation(in, -1), in.IsTrial(), head, payload)
	if err != nil {
		return nil, err
	}
	result, columns, err := parseResult(message, in.Len())
	if err != nil {
		return nil, err
	}
	t.Queue.elapsedNanos.Add(int64(result.Seconds * float64(time.Second)))
	t.Queue.cpuNanos.Add(int64(result.Computing * float64(time.Second)))
	t.shouldDeferJPEGs.Store(result.Defer)
	if result.Warning != "" {
		t.Config.Warn(result.Warning)
	}
	if result.Remembers != "" && !t.hasWarnedStateful.Swap(true) {
		t.Config.Warn(result.Remembers)
	}
	for _, bad := range result.Bad {
		if err := t.skipBadRow(in, bad); err != nil {
			return nil, err
		}
	}
	in.SetInputs(result.inputIndices())
	if in.Packed {
		t.restoreFloatTypes(columns, in.Keep)
		for _, name := range result.LeftOut {
			in.LeaveOut(name)
		}
	}
	return columns, nil
}

// restoreFloatTypes converts columns, in place, to the floating-point types that they had when the stream first saw
// them. Python infers types separately for each job, so a float column may arrive as integers if all of a job's
// values are integers. tokenColumns lists the per-token columns that the stream already knows.
func (t *Transform) restoreFloatTypes(columns []batch.Column, tokenColumns []string) {
	t.mu.Lock()
	if tokenColumns == nil {
		t.types = map[string]batch.Type{}
	}
	for _, c := range columns {
		if !slices.Contains(tokenColumns, c.Name) && !slices.Contains(t.Packing.Keep.Names(), c.Name) {
			t.types[c.Name] = c.Type
		}
	}
	types := maps.Clone(t.types)
	t.mu.Unlock()
	for i, c := range columns {
		var wide batch.Column
		switch want := types[c.Name]; {
		case want == batch.Float64 && c.Type != want:
			wide = batch.Values("", batch.Append[float64](nil, c))
		case want == batch.Float32 && c.Type < batch.Float16:
			wide = batch.Values("", batch.Append[float32](nil, c))
		default:
			continue
		}
		columns[i].Type = wide.Type
		columns[i].Data = wide.Data
	}
}

// encodeJob serializes a job for the given rows. head contains the Job header and the per-row seeds, and payload
// contains the rows.
func (t *Transform) encodeJob(ctx context.Context, in engine.Rows) (head, payload []byte, err error) {
	reader, err := t.rowReader(ctx, in)
	if err != nil {
		return nil, nil, err
	}
	trial := in.IsTrial()
	fileOf := func(row int) string {
		file, _ := in.Origin(row)
		return file
	}
	if payload, err = reader.Encode(ctx, in.Batch, in.LateValues(), t.shouldDeferJPEGs.Load() && !trial, fileOf); err != nil {
		return nil, nil, err
	}
	job := Job{
		Transform: t.Index,
		Packed:    in.Packed,
		PerToken:  in.Keep,
		Optional:  in.Optional,
		Keep:      t.Packing.Keep.Names(),
		Tokens:    t.Packing.Column,
		Trial:     trial,
		Origins:   t.Origins && !trial,
	}
	text, err := json.Marshal(job)
	if err != nil {
		return nil, nil, err
	}
	seeds := make([]byte, 0, 8*in.Len())
	for i := range in.Len() {
		seeds = binary.NativeEndian.AppendUint64(seeds, in.Seed(i))
	}
	return appendSection(appendSection(nil, text), seeds), payload, nil
}

// rowReader returns the rows.Reader that encodes the stream's rows, creating it on first use. The reader owns no
// files, so it does not need to be closed.
func (t *Transform) rowReader(ctx context.Context, in engine.Rows) (_ *rows.Reader, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.reader == nil {
		t.reader, err = rows.Open(context.WithoutCancel(ctx), in.Head(), t.Config)
		if err == nil {
			t.reader.Keep = t.Keep
		}
	}
	return t.reader, err
}

// skipBadRow skips a row for which the transform raised an exception. If the row cannot be skipped, for example
// because the Options.SkipBad limit has been reached, it returns an *Exception.
func (t *Transform) skipBadRow(in engine.Rows, bad Bad) error {
	where := t.describeLocation(in, bad.Row)
	if !bad.Fatal && bad.Row >= 0 {
		if in.Skip(bad.Row, &Exception{Location: where, Message: bad.Why}) == nil {
			return nil
		}
		where += " (the number of bad rows exceeds Options.SkipBad)"
	}
	return &Exception{Location: where, Message: bad.Why, Pickle: bad.Pickle}
}

// describeLocation returns text for error messages, such as "the transform f on row 3 of a.jsonl". It describes input
// row i, or the whole batch if i is negative.
func (t *Transform) describeLocation(in engine.Rows, i int) string {
	file, row := in.Origin(max(i, 0))
	location := fmt.Sprintf("row %d of %s", row, redact.Text(file))
	if i < 0 && in.Len() > 1 {
		location += fmt.Sprintf(" and %d other rows", in.Len()-1)
	}
	return fmt.Sprintf("the transform %s on %s", t.Name, location)
}
