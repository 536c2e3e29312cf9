package rows

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// Held is a reference-counted group of source rows that stays in memory while Python transforms it for
// shardfeed.write. Python sends back only the values that the transform created, and refers to unchanged values by
// key and row index.
type Held struct {
	reader    *Reader
	batch     *batch.Batch
	step      batch.Step
	epoch     int
	fileOf    func(row int, column string) string
	files     heldFiles
	extraRefs atomic.Int32 // the reference count minus one
}

// heldFiles collects the image files that are omitted from the rows sent to Python, so that Python can fetch them on
// demand.
type heldFiles struct {
	contents [][]byte
	size     int
}

// add appends file to the list, and returns its byte range within the concatenation of all files.
func (f *heldFiles) add(file []byte) (begin, end int) {
	f.contents = append(f.contents, file)
	f.size += len(file)
	return f.size - len(file), f.size
}

// KeyColumns returns one column description per key of a row's dict. A struct that is reassembled from flattened
// columns has the kind "value".
func (r *Reader) KeyColumns() []storage.Column {
	columns := make([]storage.Column, len(r.keys))
	for i, k := range r.keys {
		columns[i] = r.Columns()[k.columns[0]]
		if k.paths != nil {
			columns[i] = storage.Column{Field: batch.Field{Name: k.name}, Kind: "value"}
		}
	}
	return columns
}

// Hold reads the rows of step and keeps them in memory. The caller must call Release on the result.
func (r *Reader) Hold(ctx context.Context, step batch.Step) (*Held, error) {
	b, step, err := r.ReadReplaced(ctx, step, nil)
	if err != nil {
		return nil, err
	}
	fileOf := func(row int, column string) string { return r.FileOf(step.Samples[row], column) }
	return &Held{reader: r, batch: b, step: step, epoch: r.ImageEpoch(step), fileOf: fileOf}, nil
}

// HoldBatch wraps b in a Held, which takes ownership of it. b must have the Reader's columns, and all its rows must
// come from file.
func (r *Reader) HoldBatch(b *batch.Batch, file string) *Held {
	return &Held{reader: r, batch: b, step: b.Step, epoch: b.Epoch, fileOf: func(int, string) string { return file }}
}

// Len returns the number of rows.
func (h *Held) Len() int { return len(h.step.Samples) }

// Retain increments the reference count. Each call must be matched by a call to Release.
func (h *Held) Retain() { h.extraRefs.Add(1) }

// Release decrements the reference count, and frees the rows when it reaches zero.
func (h *Held) Release() {
	if h.extraRefs.Add(-1) < 0 {
		h.batch.Release()
	}
}

// Files returns the concatenated image files that the last call to Payload omitted.
func (h *Held) Files() []byte { return slices.Concat(h.files.contents...) }

// Payload encodes the rows in the same format as [Reader.Rows]. It may omit image files, because many transforms
// never open them: see [Held.Files].
func (h *Held) Payload(ctx context.Context) ([]byte, error) {
	e := encoder{Reader: h.reader, batch: h.batch, step: h.step, epoch: h.epoch}
	h.files = heldFiles{}
	if !e.changes.Any() { // changed values are in a reused buffer, so they cannot be retained
		e.held = &h.files
	}
	e.fileOf = func(column string) string { return h.fileOf(e.rowIndex, column) }
	offsets, err := e.writeRows(ctx)
	if err != nil {
		return nil, err
	}
	return e.finish(h.step.Samples, offsets), nil
}

// Column returns the values of the named key, as they were sent to Python. found is false if there is no such key.
func (h *Held) Column(name string, declared *coltype.Type) (c typed.Column, found bool, err error) {
	r := h.reader
	i := slices.IndexFunc(r.keys, func(k rowKey) bool { return k.name == name })
	if i < 0 {
		return c, false, nil
	}
	k := r.keys[i]
	at := func(column int) batch.Column { return h.batch.Layout.At(h.batch.Slab, column) }
	if k.paths == nil {
		p, err := typed.Whole(at(k.columns[0]), r.changes, declared)
		return typed.Column{Name: name, Pieces: []typed.Piece{p}}, true, err
	}
	joined := typed.Values(h.Len(), func(to *value.Buffer, row int) {
		var whole value.Joined
		for i, path := range k.paths {
			var field value.Buffer
			flat := at(k.columns[i])
			r.changesForField(path).Apply(&field, flat.Row(row).Data, flat.Name)
			if failure := whole.Set(path, field); failure != nil {
				err = fmt.Errorf("%s: column %q: %w", h.fileOf(row, flat.Name), name, failure)
			}
		}
		to.Join(&whole)
	})
	if err != nil {
		return c, true, err
	}
	joined.Name = name
	p, err := typed.Whole(joined.Column, value.Changes{}, declared)
	return typed.Column{Name: name, Pieces: []typed.Piece{p}}, true, err
}
