// Package rows reads single rows for the user's Python code. python/shardfeed/_feed/rows.py decodes
// them.
//
// The payload of n rows has their images, a pickle for each row, the n samples that were read, the
// n+1 offsets of the pickles, and n. These numbers are int64 in the byte order of the machine. The
// samples are those of the step, except for the replacements of lost ones.
package rows

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards/images"
)

// Reader reads rows. Several goroutines may use it at once.
type Reader struct {
	*pipeline.Pipeline
	// Transformed names the columns that the user's code gets, or is nil for all. In the others,
	// fixed-size lists of narrow floats come with their type, which Python's floats don't have.
	Transformed []string

	cfg      pipeline.Config
	keys     []key
	decoders map[string]images.Decoder // by column
	decoding atomic.Int64              // nanoseconds
}

// Open opens a data set for its rows. It allows nulls, and ignores Pad and Alloc.
func Open(ctx context.Context, data pipeline.Dataset, cfg pipeline.Config) (*Reader, error) {
	cfg.Whole = true
	cfg.KeepDownloads = cfg.Sampler != nil // as for a Dataset, which a Loader may read in batches
	cfg.Nulls = true
	cfg.Pad = nil
	cfg.Alloc = nil
	p, err := data.Open(ctx, cfg) // leaves images to Rows, which finds them in nested values too
	if err != nil {
		return nil, err
	}
	r := &Reader{Pipeline: p, cfg: cfg}
	if err := cmp.Or(r.setDecoders(), r.check()); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	r.keys = keysOf(r.Columns(), r.Table().Paths())
	return r, nil
}

// check refuses options that can't have an effect.
func (r *Reader) check() error {
	for _, c := range r.Columns() {
		if _, ok := r.cfg.Fill[c.Name]; ok && (c.Kind == "string" || c.Kind == "binary") {
			return fmt.Errorf("fill has a number for column %q, which has text: use text", c.Name)
		}
	}
	return nil
}

// Names returns the keys of a row.
func (r *Reader) Names() (names []string) {
	for _, k := range r.keys {
		names = append(names, k.name)
	}
	return names
}

// Stats returns the statistics of the pipeline, with the time that Rows has decoded images.
func (r *Reader) Stats() pipeline.Stats {
	s := r.Pipeline.Stats()
	s.Decode += time.Duration(r.decoding.Load())
	return s
}

// Rows returns the payload with the rows of a step. A row with a bad value, such as a damaged
// image, is no error here: it raises one in Python.
//
// The images of the columns in files come undecoded if possible, for a native transform.
func (r *Reader) Rows(ctx context.Context, step batch.Step, files ...string) ([]byte, error) {
	if r.Buckets() != "" {
		step.Groups = []int{0, len(step.Samples)} // it has rows already
	}
	b, step, err := r.ReadReplaced(ctx, step)
	if err != nil {
		return nil, err
	}
	defer b.Release()
	e := encoder{Reader: r, step: step, files: files, batch: b}
	for i := range r.Columns() {
		e.columns = append(e.columns, b.Layout.At(b.Slab, i))
	}
	n := len(step.Samples)
	offsets := make([]int, 1, n+1)
	for e.k = range n {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		e.row()
		offsets = append(offsets, len(e.pickle))
		if e.k == 0 { // the others are probably like it
			e.payload = slices.Grow(e.payload, min(64<<20, n*(len(e.payload)+len(e.pickle)+16)))
			e.pickle = slices.Grow(e.pickle, min(64<<20, n*len(e.pickle)))
		}
	}
	payload := append(e.payload, e.pickle...)
	for _, sample := range step.Samples {
		payload = binary.NativeEndian.AppendUint64(payload, uint64(sample))
	}
	for _, offset := range offsets {
		payload = binary.NativeEndian.AppendUint64(payload, uint64(len(e.payload)+offset))
	}
	return binary.NativeEndian.AppendUint64(payload, uint64(n)), nil
}

// encoder makes the payload of one step.
type encoder struct {
	*Reader
	pickle
	payload []byte // the images so far
	step    batch.Step
	files   []string // see Rows
	batch   *batch.Batch
	columns []batch.Column  // of values
	decoder images.Decoder  // of the current column
	frames  pipeline.Frames // of the current row
	k       int             // the current row of the batch
}

func (e *encoder) sample() int { return e.step.Samples[e.k] }

// where names the file of the current row, and a column.
func (e *encoder) where(column string) string {
	return fmt.Sprintf("%s: column %q", strings.ToValidUTF8(e.FileOf(e.sample(), column), "?"), column)
}

// row adds the pickle of the current row, or of its error.
func (e *encoder) row() {
	e.op(opFrame, 0, 0, 0, 0, 0, 0, 0, 0)
	begin, attached := len(e.pickle), len(e.payload)
	if err := e.dict(); err != nil {
		e.pickle, e.payload = e.pickle[:begin], e.payload[:attached]
		e.object("error")
		e.text(strings.ToValidUTF8(err.Error(), "?"))
		e.endObject()
	}
	e.op(opStop)
	binary.LittleEndian.PutUint64(e.pickle[begin-8:], uint64(len(e.pickle)-begin))
}

func (e *encoder) dict() error {
	if e.batch.Samples[e.k] != e.sample() { // Options.SkipBad has replaced it, and Options.Skipped says why
		return errors.New("the row can't be read")
	}
	e.frames = e.Frames(e.batch, e.k)
	e.op(opMark)
	for _, k := range e.keys {
		if err := e.key(k); err != nil {
			return err
		}
	}
	e.op(opDict)
	return nil
}
