package rows

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/typed"
)

// Held has some rows of the source of a write. Python gets their payload, and answers with the values that its
// transform has made. For all others, it names a key and a row here.
type Held struct {
	reader *Reader
	batch  *batch.Batch
	step   batch.Step
	epoch  int
	fileOf func(row int, column string) string
	files  heldFiles
	others atomic.Int32 // owners besides the first
}

// heldFiles has the image files that a payload only refers to.
type heldFiles struct {
	each [][]byte
	size int
}

// add returns the range that a file has in the result of Held.Files.
func (f *heldFiles) add(file []byte) (begin, end int) {
	f.each = append(f.each, file)
	f.size += len(file)
	return f.size - len(file), f.size
}

// KeyColumns describes the keys of a row. A struct that is put together from flat columns has the kind "value".
func (r *Reader) KeyColumns() []shards.Column {
	columns := make([]shards.Column, len(r.keys))
	for i, k := range r.keys {
		columns[i] = r.Columns()[k.columns[0]]
		if k.paths != nil {
			columns[i] = shards.Column{Field: batch.Field{Name: k.name}, Kind: "value"}
		}
	}
	return columns
}

// Hold reads the rows of a step. The caller releases them.
func (r *Reader) Hold(ctx context.Context, step batch.Step) (*Held, error) {
	b, step, err := r.ReadReplaced(ctx, step)
	if err != nil {
		return nil, err
	}
	fileOf := func(row int, column string) string { return r.FileOf(step.Samples[row], column) }
	return &Held{reader: r, batch: b, step: step, epoch: r.ImageEpoch(step), fileOf: fileOf}, nil
}

// HoldBatch takes over a batch that has the Reader's columns, and whose rows are from one file.
func (r *Reader) HoldBatch(b *batch.Batch, file string) *Held {
	return &Held{reader: r, batch: b, step: b.Step, epoch: b.Epoch, fileOf: func(int, string) string { return file }}
}

// Len returns the number of rows.
func (h *Held) Len() int { return len(h.step.Samples) }

// Retain adds an owner, who calls Release too.
func (h *Held) Retain() { h.others.Add(1) }

// Release frees the rows, unless they have another owner.
func (h *Held) Release() {
	if h.others.Add(-1) < 0 {
		h.batch.Release()
	}
}

// Files returns the image files that the last Payload has left out, end to end.
func (h *Held) Files() []byte { return slices.Concat(h.files.each...) }

// Payload returns what [Reader.Rows] does. Many transforms never open an image, so it may leave out their files.
func (h *Held) Payload(ctx context.Context) ([]byte, error) {
	e := encoder{Reader: h.reader, batch: h.batch, step: h.step, epoch: h.epoch}
	h.files = heldFiles{}
	if !e.changes.Any() { // otherwise the values don't stay where they are
		e.held = &h.files
	}
	e.fileOf = func(column string) string { return h.fileOf(e.k, column) }
	offsets, err := e.rows(ctx)
	if err != nil {
		return nil, err
	}
	return e.finish(h.step.Samples, offsets), nil
}

// Column returns the values that the payload has for a key, or false if there is no such key.
func (h *Held) Column(name string, declared *coltype.Type) (c typed.Column, found bool, err error) {
	r := h.reader
	i := slices.IndexFunc(r.keys, func(k key) bool { return k.name == name })
	if i < 0 {
		return c, false, nil
	}
	k := r.keys[i]
	at := func(column int) batch.Column { return h.batch.Layout.At(h.batch.Slab, column) }
	if k.paths == nil {
		return typed.Column{Name: name, Pieces: []typed.Piece{typed.Whole(at(k.columns[0]), r.changes, declared)}}, true, nil
	}
	joined := typed.Values(h.Len(), func(to *value.Buffer, row int) {
		var whole value.Joined
		for i, path := range k.paths {
			var field value.Buffer
			flat := at(k.columns[i])
			r.changesAt(path).Apply(&field, flat.Row(row).Data, flat.Name)
			if failure := whole.Set(path, field); failure != nil {
				err = fmt.Errorf("%s: column %q: %w", h.fileOf(row, flat.Name), name, failure)
			}
		}
		to.Join(&whole)
	})
	return typed.Column{Name: name, Pieces: []typed.Piece{typed.Whole(joined.Column, value.Changes{}, declared)}}, true, err
}
