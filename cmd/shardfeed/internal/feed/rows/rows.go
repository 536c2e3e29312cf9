// Package rows encodes individual rows for user-defined Python code, which expects one dict per row rather than a
// batch of columns. python/shardfeed/_feed/rows.py decodes them. A [Reader] serves Datasets, Loader workers, Stream
// transforms and shardfeed.write.
//
// # Pickles
//
// Each row is encoded as a pickle, because Python's unpickler is written in C and builds dicts, lists and strings
// quickly. These pickles cannot import or call anything (pickle.go). A value that has no pickle opcode, such as a
// date, a tensor or an image, is encoded as an "object": a tuple that contains a kind followed by arguments. The
// unpickler passes the tuple to persistent_load in rows.py, which constructs the value. If a row contains a bad
// value, its whole pickle is an object of the kind "error". Python raises the error when it unpickles that row, so
// the other rows remain usable.
//
// # The payload
//
// A payload is the encoding of all rows returned by one call. For n rows, it contains:
//
//	attachments   image data, which objects refer to by start and end offset
//	pickles       one per row
//	samples       n integers: the step's sample indices, with lost samples replaced
//	offsets       n+1 integers: the start of each pickle, and the end of the last
//	n
//
// Integers are int64 in native byte order, and offsets are relative to the start of the payload. Python parses the
// payload from the end. For example, suppose that samples 7 and 3 each have a 32×32 RGB image and a 100-byte pickle.
// The pixels occupy the first 6,144 bytes, and the first pickle contains the object ("pixels", (0, 3072), "RGB", (32,
// 32)). The pickles are followed by 7, 3, then 6144, 6244, 6344, and then 2.
//
// If the dataset contains streams, the payload of a step starts with one flag byte per row. The flag is 1 if the
// pickle was produced by a stream's transform instead of this package, in which case it may contain any Python
// object.
//
// # Images
//
// The kind of an image object determines where the image is decoded (images.go):
//
//	pixels     decoded by Go; Python wraps the pixels in a PIL image
//	array      decoded by Go; for masks, and for layouts or types that Pillow cannot represent
//	file       decoded by Pillow, because the image keeps its color mode or is very large
//	jpeg       decoded by Pillow, because a library that Go needs is not installed
//	rejected   Go failed to decode it, so Pillow tries; for JPEG and PNG, only if LOAD_TRUNCATED_IMAGES is set
//	original   the stored file, which shardfeed.write can copy without decoding it
//	held       like original, but the file stays in Go until Python requests it (held.go)
//	remembered the stored file together with the object of the decoded image; for KeepFiles
//	undecoded  a file for a native transform, which Python passes to feed.ServeImages (undecoded.go)
//	photo      a JPEG file that Go has validated, and decodes later on request (photos.go)
//	unchecked  like photo, but not validated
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
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/images/imagekind"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Keep selects which storage details, such as numeric types and original image files, are preserved in the rows sent
// to Python. Python uses them to give batches and written shards the same types as the source. The empty string
// preserves none.
type Keep string

const (
	// KeepFloats preserves the element type of fixed-size float16 and float32 lists, which Python floats would lose.
	KeepFloats Keep = "floats"
	// KeepSource preserves the original file of each image that the options leave unchanged. The rows themselves stay
	// in the reader process: see [Held].
	KeepSource Keep = "source"
	// KeepFiles sends the original file along with each decoded image, in case the program writes the row.
	KeepFiles Keep = "files"
)

// Reader reads rows from a pipeline and encodes them for Python. It is safe for concurrent use.
type Reader struct {
	*engine.Pipeline
	Keep Keep

	cfg         engine.Config
	changes     value.Changes
	keys        []rowKey
	decoders    map[string]images.Decoder // keyed by column name
	namedMasks  map[string]bool           // the columns without a mode whose names say that they are masks
	decodeNanos atomic.Int64              // total time spent decoding images
}

// Open opens a dataset for reading individual rows. It allows nulls, and ignores cfg.Pad and cfg.Alloc.
func Open(ctx context.Context, data engine.Dataset, cfg engine.Config) (*Reader, error) {
	cfg.Options = Options(cfg.Options)
	cfg.KeepDownloads = cfg.Sampler != nil // true for a Python Dataset, which a Loader may later read in batches
	p, err := data.Open(ctx, cfg)          // leaves image decoding to Rows, which also handles nested images
	if err != nil {
		return nil, err
	}
	r := &Reader{Pipeline: p, cfg: cfg, changes: value.Changes{Fill: cfg.Fill, FillText: cfg.FillText, MaxLength: cfg.MaxLength}}
	if err := r.Prepare(); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// Options returns opts adjusted for reading individual rows: nested values are not flattened, nulls are allowed, and
// nothing is padded.
func Options(opts storage.Options) storage.Options {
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
	for _, table := range r.Tables() {
		r.changes.Spared = append(r.changes.Spared, table.Traits().SparedLists(r.cfg.MaxLength)...)
	}
	r.keys = groupColumnsByKey(r.Columns(), r.fieldPaths())
	return cmp.Or(r.initDecoders(r.Columns()), r.validateFill())
}

// fieldPaths returns the paths of the columns that are fields of flattened structs.
func (r *Reader) fieldPaths() map[string][]string {
	if table := r.Table(); table != nil {
		return table.Paths()
	}
	return nil
}

// validateFill returns an error if a numeric fill value is configured for a string or binary column.
func (r *Reader) validateFill() error {
	for _, c := range r.Columns() {
		if _, ok := r.cfg.Fill[c.Name]; ok && (c.Kind == "string" || c.Kind == "binary") {
			return fmt.Errorf("the fill value for text column %q must be a string, but got a number", c.Name)
		}
	}
	return nil
}

// Names returns the keys of the dict that represents a row.
func (r *Reader) Names() (names []string) {
	for _, k := range r.keys {
		names = append(names, k.name)
	}
	return names
}

// Stats returns the pipeline's statistics, including the time that the Reader has spent decoding images.
func (r *Reader) Stats() engine.Stats {
	s := r.Pipeline.Stats()
	s.Decode += time.Duration(r.decodeNanos.Load())
	s.Images += time.Duration(r.decodeNanos.Load())
	return s
}

// Rows reads the rows of step and encodes them as a payload. A bad value, such as a corrupt image, does not make Rows
// fail; Python raises an exception when it decodes that row.
//
// Images in undecodedColumns are sent as files where possible, for a native transform to decode. external, if not nil,
// limits the rows that may replace unreadable ones.
func (r *Reader) Rows(ctx context.Context, step batch.Step, external *skipping.Sampler, undecodedColumns ...string) ([]byte, error) {
	return r.readPayload(ctx, step, external, undecodedColumns, deferNone)
}

// RowsWithDeferredJPEGs is like Rows, but may send JPEG files without decoding or validating them. Use
// DecodeDeferredJPEG to decode them later.
func (r *Reader) RowsWithDeferredJPEGs(ctx context.Context, step batch.Step, external *skipping.Sampler) ([]byte, error) {
	return r.readPayload(ctx, step, external, nil, deferUnchecked)
}

func (r *Reader) readPayload(ctx context.Context, step batch.Step, external *skipping.Sampler, undecodedColumns []string, mode deferMode) ([]byte, error) {
	if r.Buckets() != "" {
		step.Groups = []int{0, len(step.Samples)} // the step lists rows, not buckets
	}
	if r.HasStreams() {
		return r.readStreamRows(ctx, step, external, undecodedColumns)
	}
	e := encoder{Reader: r, undecodedColumns: undecodedColumns, deferMode: mode}
	offsets, err := e.readAndEncode(ctx, step, external)
	if err != nil {
		return nil, err
	}
	return e.finish(e.step.Samples, offsets), nil
}

// readAndEncode reads the rows of step and pickles them. It returns the start offset of each row in e.pickle,
// followed by the end offset of the last row.
func (e *encoder) readAndEncode(ctx context.Context, step batch.Step, external *skipping.Sampler) (offsets []int, err error) {
	if e.batch, e.step, err = e.ReadReplaced(ctx, step, external); err != nil {
		return nil, err
	}
	defer e.batch.Release()
	e.epoch = e.ImageEpoch(e.step)
	e.fileOf = func(column string) string { return e.FileOf(e.sample(), column) }
	return e.writeRows(ctx)
}

// writeRows pickles the rows of e.batch. It returns the start offset of each row in e.pickle, followed by the end
// offset of the last row.
func (e *encoder) writeRows(ctx context.Context) ([]int, error) {
	for i := range e.Columns() {
		e.columns = append(e.columns, e.batch.Layout.At(e.batch.Slab, i))
	}
	e.columns = append(e.columns, e.lateColumns...)
	n := len(e.step.Samples)
	offsets := make([]int, 1, n+1)
	for e.rowIndex = range n {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err := e.writeRow(); err != nil {
			return nil, err
		}
		offsets = append(offsets, len(e.pickle))
		if e.rowIndex == 0 { // the remaining rows are probably of similar size
			e.reserve(n)
		}
	}
	return offsets, nil
}

// reserve preallocates the output buffers for n rows. It must be called right after encoding the first row, which it
// uses to estimate the size.
func (e *encoder) reserve(n int) {
	const maxBytes, trailerBytes = 64 << 20, 24 // trailerBytes is an upper bound on the bytes that finish appends per row
	size := n * len(e.pickle)
	if len(e.decoders) == 0 { // row sizes vary, but a pickle is barely larger than the values it encodes
		size = len(e.batch.Slab) + n*len(e.keys)*32
	}
	e.pickle = slices.Grow(e.pickle, min(maxBytes, size+n*trailerBytes))
	if len(e.attachments) > 0 {
		e.attachments = slices.Grow(e.attachments, min(maxBytes, n*len(e.attachments)+cap(e.pickle)))
	}
}

// finish assembles the payload for Python from the image data, the pickled rows, and a trailer with the sample
// indices and row offsets. offsets gives the row boundaries in e.pickle.
func (e *encoder) finish(samples, offsets []int) []byte {
	payload := []byte(e.pickle)
	if len(e.attachments) > 0 {
		payload = append(e.attachments, e.pickle...)
	}
	for _, sample := range samples {
		payload = binary.NativeEndian.AppendUint64(payload, uint64(sample))
	}
	for _, offset := range offsets {
		payload = binary.NativeEndian.AppendUint64(payload, uint64(len(e.attachments)+offset))
	}
	return binary.NativeEndian.AppendUint64(payload, uint64(len(samples)))
}

// encoder serializes one batch of rows for Python. Each row becomes a pickle, and image data is stored separately in
// attachments.
type encoder struct {
	*Reader
	pickle
	attachments      []byte // image data that the pickles refer to by byte range
	memoryErr        error  // set if an attachment didn't fit in memory
	step             batch.Step
	epoch            int                        // seeds the crops and flips
	fileOf           func(column string) string // returns the name of the current row's file
	undecodedColumns []string                   // columns whose images are sent as files
	deferMode        deferMode
	held             *heldFiles // if not nil, collects original image files instead of sending them
	batch            *batch.Batch
	columns          []batch.Column // the columns of batch, followed by lateColumns
	lateColumns      []batch.Column // see late.go
	decoder          images.Decoder // image decoder for the current column
	frames           engine.Frames  // aligns random crops across the current row's images
	rowIndex         int            // index of the current row in batch
	scratch          value.Buffer   // scratch buffer for applying Reader.changes to a value
}

func (e *encoder) sample() int { return e.step.Samples[e.rowIndex] }

// describeLocation formats the current row's file name and the given column name for use in error messages.
func (e *encoder) describeLocation(column string) string {
	return fmt.Sprintf("%s: column %q", strings.ToValidUTF8(e.fileOf(column), "?"), column)
}

// writeRow pickles the current row. If the row cannot be encoded, it pickles an error for Python to raise instead.
// It returns only the errors for which the options are at fault, because Python must not skip those as bad rows.
func (e *encoder) writeRow() error {
	e.writeOp(opFrame, 0, 0, 0, 0, 0, 0, 0, 0)
	begin, attached := len(e.pickle), len(e.attachments)
	e.frames = engine.Frames{}
	err := e.writeRowDict()
	if err := cmp.Or(e.memoryErr, err); errors.Is(err, memory.ErrInsufficient) { // the row is not bad, so it must not be skipped
		return fmt.Errorf("cannot read dataset row %d: %w", e.sample(), err)
	}
	if e.frames.Err != nil || errors.Is(err, imagekind.ErrWouldClip) {
		return err
	} else if err != nil {
		e.pickle, e.attachments = e.pickle[:begin], e.attachments[:attached]
		e.beginObject("error")
		e.writeString(strings.ToValidUTF8(err.Error(), "?"))
		e.writeBool(errors.Is(err, fault.ErrNoLibrary))
		e.endObject()
	}
	e.writeOp(opStop)
	binary.LittleEndian.PutUint64(e.pickle[begin-8:], uint64(len(e.pickle)-begin))
	return nil
}

func (e *encoder) writeRowDict() error {
	if e.batch.Samples[e.rowIndex] != e.sample() { // the sample was bad and has been replaced; Options.Skipped reports why
		return fmt.Errorf("dataset row %d cannot be read and was skipped", e.sample())
	}
	if e.frames = e.Frames(e.batch, e.rowIndex); e.frames.Err != nil {
		return e.frames.Err
	}
	e.writeOp(opMark)
	for _, k := range e.keys {
		if e.isLate(k.columns[0]) {
			e.writeLateEntry(k)
		} else if err := e.writeEntry(k); err != nil {
			return err
		}
	}
	e.writeOp(opDict)
	return nil
}
