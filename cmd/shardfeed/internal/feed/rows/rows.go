// Package rows encodes single rows for the user's Python code, which expects a dict for each row and not a batch of
// columns. python/shardfeed/_feed/rows.py decodes them. A [Reader] serves a Dataset, the workers of a Loader, the
// transform of a Stream, and shardfeed.write.
//
// # Pickles
//
// Each row is a Python pickle, because Python's unpickler is written in C, and builds dicts, lists and strings
// fast. These pickles can't import or call anything (pickle.go). A value that pickle has no opcode for, such as a
// date, a tensor or an image, is an object: a tuple of a kind and some arguments. The unpickler passes that to
// persistent_load in rows.py, which makes the value. If a row has a bad value, its whole pickle is an object of
// the kind "error". Python raises that when it unpickles the row, so the other rows stay usable.
//
// # The payload
//
// The rows of one call form a payload. For n rows, it has:
//
//	attachments   the bytes of images; their objects name them by start and end offset
//	pickles       one for each row
//	samples       n numbers: the samples of the step, or the replacements of lost ones
//	offsets       n+1 numbers: the start of each pickle, and the end of the last
//	n
//
// Numbers are int64 in the machine's byte order, and offsets count from the start of the payload. Python reads it
// from the end. For example, take samples 7 and 3, each with an image of 32×32 RGB pixels, and a pickle of 100
// bytes. The pixels fill bytes 0 to 6,144, and the first pickle has the object ("pixels", (0, 3072), "RGB",
// (32, 32)). After the pickles come the numbers 7, 3, then 6144, 6244, 6344, and then 2.
//
// If the data has streams, the payload of a step begins with a byte for each row. It is 1 if the pickle was made
// by a stream's transform, and not by this package. Such a pickle may have any Python object.
//
// # Images
//
// The kind of an image's object says who decodes it (images.go):
//
//	pixels     Go has decoded it, and Python wraps the pixels in a PIL image
//	array      the same, for a mask, or for a layout or type that Pillow can't hold
//	file       Pillow decodes it, because it keeps its own mode or is very large
//	rejected   Go has failed to decode it, and Pillow tries if LOAD_TRUNCATED_IMAGES is set
//	original   the stored file, which shardfeed.write can copy without decoding it
//	released   the same, with the size of a small photo, for KeepAll
//	remembered the stored file around the object of the decoded image, for KeepFiles
//	undecoded  a file for a native transform, which Python passes to feed.ServeImages (undecoded.go)
//	photo      a JPEG file that Go has checked, and decodes later, when Python asks (photos.go)
//	unchecked  the same, without the check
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
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// Keep says what rows keep of the way their values were stored, so that Python can give batches or written
// shards the same types. "" means nothing.
type Keep string

const (
	// KeepFloats gives fixed-size lists of narrow floats their type, which Python's floats don't have.
	KeepFloats Keep = "floats"
	// KeepAll does so for all lists of numbers. It also gives an image its file, unless the options change it.
	// It is for writes that a release has left unfinished.
	KeepAll Keep = "all"
	// KeepSource gives an image its file in the same way. The process holds the rows themselves: see [Held].
	KeepSource Keep = "source"
	// KeepFiles adds its file to a decoded image, in case the program writes the row.
	KeepFiles Keep = "files"
)

// Reader reads rows. Several goroutines may use it at once.
type Reader struct {
	*pipeline.Pipeline
	Keep Keep

	cfg      pipeline.Config
	changes  value.Changes
	keys     []key
	decoders map[string]images.Decoder // by column
	decoding atomic.Int64              // nanoseconds
}

// Open opens a data set for its rows. It allows nulls, and ignores Pad and Alloc.
func Open(ctx context.Context, data pipeline.Dataset, cfg pipeline.Config) (*Reader, error) {
	cfg.Options = Options(cfg.Options)
	cfg.KeepDownloads = cfg.Sampler != nil // as for a Dataset, which a Loader may read in batches
	p, err := data.Open(ctx, cfg)          // doesn't decode images: Rows does, since it also finds them in nested values
	if err != nil {
		return nil, err
	}
	r := &Reader{Pipeline: p, cfg: cfg, changes: value.Changes{Fill: cfg.Fill, FillText: cfg.FillText, MaxLength: cfg.MaxLength}}
	if err := r.Prepare(); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// Options returns the options with which a table has whole rows.
func Options(opts shards.Options) shards.Options {
	opts.Whole = true
	opts.Nulls = true
	opts.Pad = nil
	opts.Alloc = nil
	return opts
}

// Prepare derives the keys and the image decoders from the pipeline's columns. Open calls it. If the columns
// are known only after Pipeline.Describe, call it again before the first call of Rows.
func (r *Reader) Prepare() error {
	if r.Columns() == nil {
		return nil
	}
	var paths map[string][]string
	if table := r.Table(); table != nil {
		paths = table.Paths()
	}
	r.keys = keysOf(r.Columns(), paths)
	return cmp.Or(r.setDecoders(), r.check())
}

// check refuses options that can't have an effect.
func (r *Reader) check() error {
	for _, c := range r.Columns() {
		if _, ok := r.cfg.Fill[c.Name]; ok && (c.Kind == "string" || c.Kind == "binary") {
			return fmt.Errorf("the fill value for text column %q must be a string, but got a number", c.Name)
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
	s.Images += time.Duration(r.decoding.Load())
	return s
}

// Rows returns the payload with the rows of a step. A row with a bad value, such as a damaged
// image, is no error here: it raises one in Python.
//
// The images of the columns in files come undecoded if possible, for a native transform.
func (r *Reader) Rows(ctx context.Context, step batch.Step, files ...string) ([]byte, error) {
	return r.payload(ctx, step, files, noPhotos)
}

// RowsWithPhotos is like Rows, but JPEG files may stay undecoded and unchecked: see DecodePhoto.
func (r *Reader) RowsWithPhotos(ctx context.Context, step batch.Step) ([]byte, error) {
	return r.payload(ctx, step, nil, uncheckedPhotos)
}

func (r *Reader) payload(ctx context.Context, step batch.Step, files []string, defers deferral) ([]byte, error) {
	if r.Buckets() != "" {
		step.Groups = []int{0, len(step.Samples)} // the step lists rows, not buckets
	}
	if r.HasStreams() {
		return r.withStreams(ctx, step, files)
	}
	e := encoder{Reader: r, files: files, defers: defers}
	offsets, err := e.read(ctx, step)
	if err != nil {
		return nil, err
	}
	return e.finish(e.step.Samples, offsets), nil
}

// read adds the rows of a step, and returns the offsets of their pickles.
func (e *encoder) read(ctx context.Context, step batch.Step) (offsets []int, err error) {
	if e.batch, e.step, err = e.ReadReplaced(ctx, step); err != nil {
		return nil, err
	}
	defer e.batch.Release()
	e.epoch = e.ImageEpoch(e.step)
	e.fileOf = func(column string) string { return e.FileOf(e.sample(), column) }
	return e.rows(ctx)
}

// rows adds the rows of e.batch, and returns the offsets of their pickles.
func (e *encoder) rows(ctx context.Context) ([]int, error) {
	for i := range e.Columns() {
		e.columns = append(e.columns, e.batch.Layout.At(e.batch.Slab, i))
	}
	n := len(e.step.Samples)
	offsets := make([]int, 1, n+1)
	for e.k = range n {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		e.row()
		offsets = append(offsets, len(e.pickle))
		if e.k == 0 { // the others are probably like it
			e.reserve(n)
		}
	}
	return offsets, nil
}

// reserve makes room for n rows, after the first has been added.
func (e *encoder) reserve(n int) {
	const most, numbers = 64 << 20, 24 // numbers is the bytes that finish adds for a row, or more
	size := n * len(e.pickle)
	if len(e.decoders) == 0 { // rows differ, and their pickles are hardly larger than their values
		size = len(e.batch.Slab) + n*len(e.keys)*32
	}
	e.pickle = slices.Grow(e.pickle, min(most, size+n*numbers))
	if len(e.payload) > 0 {
		e.payload = slices.Grow(e.payload, min(most, n*len(e.payload)+cap(e.pickle)))
	}
}

// finish returns the payload. offsets are those of the pickles in e.pickle.
func (e *encoder) finish(samples, offsets []int) []byte {
	payload := []byte(e.pickle)
	if len(e.payload) > 0 {
		payload = append(e.payload, e.pickle...)
	}
	for _, sample := range samples {
		payload = binary.NativeEndian.AppendUint64(payload, uint64(sample))
	}
	for _, offset := range offsets {
		payload = binary.NativeEndian.AppendUint64(payload, uint64(len(e.payload)+offset))
	}
	return binary.NativeEndian.AppendUint64(payload, uint64(len(samples)))
}

// encoder makes the payload of one step.
type encoder struct {
	*Reader
	pickle
	payload []byte // the attachments so far
	step    batch.Step
	epoch   int                        // seeds the crops and flips
	fileOf  func(column string) string // names the file of the current row
	files   []string                   // see Rows
	defers  deferral
	held    *heldFiles // takes the files of KeepSource in place of the payload, unless it is nil
	batch   *batch.Batch
	columns []batch.Column  // of values
	decoder images.Decoder  // of the current column
	frames  pipeline.Frames // of the current row
	k       int             // the current row of the batch
	changed value.Buffer    // the current value, after Reader.changes
}

func (e *encoder) sample() int { return e.step.Samples[e.k] }

// where names the file of the current row, and a column.
func (e *encoder) where(column string) string {
	return fmt.Sprintf("%s: column %q", strings.ToValidUTF8(e.fileOf(column), "?"), column)
}

// row adds the pickle of the current row, or of its error.
func (e *encoder) row() {
	e.op(opFrame, 0, 0, 0, 0, 0, 0, 0, 0)
	begin, attached := len(e.pickle), len(e.payload)
	if err := e.dict(); err != nil {
		e.pickle, e.payload = e.pickle[:begin], e.payload[:attached]
		e.object("error")
		e.text(strings.ToValidUTF8(err.Error(), "?"))
		e.bool(errors.Is(err, fault.ErrNoLibrary))
		e.endObject()
	}
	e.op(opStop)
	binary.LittleEndian.PutUint64(e.pickle[begin-8:], uint64(len(e.pickle)-begin))
}

func (e *encoder) dict() error {
	if e.batch.Samples[e.k] != e.sample() { // Options.SkipBad has replaced it, and Options.Skipped says why
		return fmt.Errorf("dataset row %d cannot be read and was skipped", e.sample())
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
