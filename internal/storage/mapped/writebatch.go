package mapped

import (
	"errors"
	"fmt"
	"io"
	"maps"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
)

// WriteBatch appends the rows of b, preserving nulls and omitting padding samples.
func (w *Writer) WriteBatch(b *batch.Batch) error {
	record, cfg, err := batchToRecord(b)
	if err != nil {
		return err
	}
	if w.index.Schema == nil {
		maps.Copy(cfg.Kinds, w.Config.Kinds)
		maps.Copy(cfg.Meanings, w.Config.Meanings)
		w.Config.Kinds = cfg.Kinds
		w.Config.Meanings = cfg.Meanings
		w.Config.ByteLists = true
	}
	for name := range cfg.Meanings {
		unit := b.Traits.Units[name]
		if stored := value.ParseMeaning(w.Config.Meanings[name]).Unit; unit > 0 && stored > 0 && unit != stored {
			return fmt.Errorf("shards: column %q has time unit %v, but earlier batches used %v; "+
				"read the sources with pipeline.Concat to convert them to a common unit", name, unit, stored)
		}
	}
	columns, nulls := record.Columns, record.Null
	if err := w.prepareWrite(columns); err != nil {
		return err
	}
	if err := w.RecordFormats(b.Layout.Fields(), b.Traits); err != nil {
		return err
	}
	if b.Padded > 0 {
		if columns, nulls, err = w.sliceRows(columns, nulls, 0, b.Rows()); err != nil {
			return err
		}
	}
	return w.Write(columns, nulls)
}

// EncodeBatch writes all rows of b as an Arrow file with a single record batch.
func EncodeBatch(to io.Writer, b *batch.Batch) error {
	record, cfg, err := batchToRecord(b)
	if err != nil {
		return err
	}
	if err := checkFields(b.Layout.Fields()); err != nil {
		return err
	}
	cfg.ByteLists = true
	w := Writer{Config: cfg, formats: map[string]traits.Format{}}
	for _, f := range b.Layout.Fields() {
		switch format := b.Traits.FormatOf(f.Name); format {
		case traits.Binary: // the default, which does not need to be recorded
		case traits.Unknown:
			w.formats[f.Name] = traits.StatedUnknown
		default:
			w.formats[f.Name] = format
		}
	}
	return ipcfile.Encode(to, "the batch", b.Layout.Fields(), w.fileOptions(), []ipcfile.Record{record})
}

// batchToRecord returns the columns and null masks of b, and a WriterConfig that preserves the columns' kinds, time
// units and encodings.
func batchToRecord(b *batch.Batch) (record ipcfile.Record, cfg WriterConfig, err error) {
	if b == nil || b.Slab == nil && b.Bytes() > 0 {
		return record, cfg, errors.New("shards: cannot write a batch that is nil, released, or in device memory")
	}
	cfg = WriterConfig{Kinds: map[string]string{}, Meanings: map[string]string{}}
	for i, f := range b.Layout.Fields() {
		c := b.Layout.At(b.Slab, i)
		record.Columns = append(record.Columns, c)
		record.Null = append(record.Null, toColumnMasks(&c, b.Nulls[f.Name]))
		if kind := storedKind(b, f); kind != "" {
			cfg.Kinds[f.Name] = kind
		} else if c.Bool {
			cfg.Kinds[f.Name] = string(ipcfile.Bool)
		}
		if encodings := b.Traits.Encodings[f.Name]; encodings != nil {
			cfg.Meanings[f.Name] = value.Meaning{Encodings: encodings}.String()
		}
		if unit := b.Traits.Units[f.Name]; unit > 0 && (f.Type == batch.Int32 || f.Type == batch.Int64) {
			cfg.Meanings[f.Name] = value.Meaning{Unit: unit}.String()
		}
	}
	return record, cfg, nil
}

// Decoded images of varying sizes are accompanied by a column that holds their sizes. These are that column's name
// suffix and kind.
const (
	sizeSuffix = ":size"
	sizeKind   = "size"
)

// storedKind returns the column kind to record when field f of b is written to a file. Decoded images have the kind
// "image" in a batch, but in a file that kind means encoded images. Pixel and image size columns are therefore stored
// as numbers.
func storedKind(b *batch.Batch, f batch.Field) string {
	kind := b.Kinds[f.Name]
	isBytes := f.Type == batch.Uint8 && f.Ragged() && len(f.Shape) == 1
	isDecoded := kind == string(ipcfile.Image) && (!isBytes || b.Kinds[f.Name+sizeSuffix] == sizeKind)
	if isDecoded || kind == sizeKind {
		return string(ipcfile.Number)
	}
	return kind
}

// toColumnMasks converts the per-row null information of c to the column-wide masks that ipcfile.Writer expects.
func toColumnMasks(c *batch.Column, nulls []batch.Null) (masks ipcfile.Null) {
	for row, null := range nulls {
		if null.Row {
			masks.Rows = padMask(masks.Rows, c.Rows)
			masks.Rows[row] = true
		}
		if null.Values != nil {
			masks.Values = padMask(masks.Values, valuesBefore(c, c.Rows))
			copy(masks.Values[valuesBefore(c, row):valuesBefore(c, row+1)], null.Values)
		}
	}
	return masks
}
