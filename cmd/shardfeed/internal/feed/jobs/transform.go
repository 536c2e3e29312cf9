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
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/pipeline"
)

// Exception is an exception of a transform.
type Exception struct {
	Where  string // names the transform, the file and the row
	Why    string
	Pickle []byte
}

// Error returns the exception's location and its cause.
func (e *Exception) Error() string { return e.Where + ": " + e.Why }

// Transform is the transform of one stream.
type Transform struct {
	Queue   *Queue
	Index   int // see Job
	Name    string
	Packing pipeline.Packing // or zero
	Origins bool             // see Job
	Keep    rows.Keep
	// Config says how to read the rows. Its Warn also gets the warnings of the workers.
	Config pipeline.Config

	defers    atomic.Bool // the latest Result.Defer
	remembers atomic.Bool // whether a result has had Remembers

	mu     sync.Mutex
	reader *rows.Reader
	types  map[string]batch.Type // the first type of each column, if the rows are packed
}

type trialKey struct{}

// AsTrial returns a context whose jobs only serve to learn the columns. Their rows come again in
// later jobs, so a worker must make sure that a transform with state doesn't count them twice.
func AsTrial(ctx context.Context) context.Context { return context.WithValue(ctx, trialKey{}, true) }

func isTrial(ctx context.Context) bool { return ctx.Value(trialKey{}) != nil }

// Run is the pipeline.Streaming.Transform. It waits until a worker has transformed the rows.
func (t *Transform) Run(ctx context.Context, in pipeline.Rows) ([]batch.Column, error) {
	if in.Len() == 0 {
		return nil, nil
	}
	head, payload, err := t.encode(ctx, in)
	if err != nil {
		return nil, err
	}
	message, err := t.Queue.do(ctx, t.where(in, -1), head, payload)
	if err != nil {
		return nil, err
	}
	result, columns, err := parseResult(message, in.Len())
	if err != nil {
		return nil, err
	}
	t.Queue.spent.Add(int64(result.Seconds * float64(time.Second)))
	t.Queue.computing.Add(int64(result.Computing * float64(time.Second)))
	t.defers.Store(result.Defer)
	if result.Warning != "" {
		t.Config.Warn(result.Warning)
	}
	if result.Remembers != "" && !t.remembers.Swap(true) {
		t.Config.Warn(result.Remembers)
	}
	for _, bad := range result.Bad {
		if err := t.skip(in, bad); err != nil {
			return nil, err
		}
	}
	in.SetInputs(result.inputs())
	if in.Packed {
		t.widen(columns, in.Keep)
		for _, name := range result.LeftOut {
			in.LeaveOut(name)
		}
	}
	return columns, nil
}

// widen converts columns back to the float type that they had when the stream took them. Python infers types for each
// job, so a column of floats may come as integers if a job's values all are. packed names the token columns so far.
func (t *Transform) widen(columns []batch.Column, packed []string) {
	t.mu.Lock()
	if packed == nil {
		t.types = map[string]batch.Type{}
	}
	for _, c := range columns {
		if !slices.Contains(packed, c.Name) && !slices.Contains(t.Packing.Keep.Names(), c.Name) {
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

// encode returns the two sections of a job, and its rows.
func (t *Transform) encode(ctx context.Context, in pipeline.Rows) (head, payload []byte, err error) {
	reader, err := t.open(ctx, in)
	if err != nil {
		return nil, nil, err
	}
	trial := isTrial(ctx)
	fileOf := func(row int) string {
		file, _ := in.Origin(row)
		return file
	}
	if payload, err = reader.Encode(ctx, in.Batch, t.defers.Load() && !trial, fileOf); err != nil {
		return nil, nil, err
	}
	job := Job{Transform: t.Index, Packed: in.Packed, PerToken: in.Keep, Optional: in.Optional, Keep: t.Packing.Keep.Names(), Tokens: t.Packing.Column, Trial: trial, Origins: t.Origins && !trial}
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

// open returns the reader that encodes the stream's rows. It has no files of its own to close.
func (t *Transform) open(ctx context.Context, in pipeline.Rows) (_ *rows.Reader, err error) {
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

// skip counts a bad row for Options.SkipBad, or returns its exception.
func (t *Transform) skip(in pipeline.Rows, bad Bad) error {
	where := t.where(in, bad.Row)
	if !bad.Fatal && bad.Row >= 0 {
		if in.Skip(bad.Row, &Exception{Where: where, Why: bad.Why}) == nil {
			return nil
		}
		where += " (the number of bad rows exceeds Options.SkipBad)"
	}
	return &Exception{Where: where, Why: bad.Why, Pickle: bad.Pickle}
}

// where names the transform and one of its rows, or all if i is negative.
func (t *Transform) where(in pipeline.Rows, i int) string {
	file, row := in.Origin(max(i, 0))
	location := fmt.Sprintf("row %d of %s", row, redact.Text(file))
	if i < 0 && in.Len() > 1 {
		location += fmt.Sprintf(" and %d other rows", in.Len()-1)
	}
	return fmt.Sprintf("the transform %s on %s", t.Name, location)
}
