package mapped

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
)

// WholeColumns returns the columns that keep their nested structure because Options.Whole is set.
func (o Options) WholeColumns() (w ipcfile.Whole) {
	w.All = o.Whole
	if !o.Whole {
		return w
	}
	w.Flat = slices.Clone(o.Coded)
	for _, name := range o.Columns {
		if strings.Contains(name, ".") { // names without a dot do not affect the cached data
			w.Named = append(w.Named, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(o.Matrices)) {
		w.Flat = append(w.Flat, o.Matrices[name]...)
		if len(o.Matrices[name]) == 0 { // this matrix takes all remaining columns
			w.All, w.Only = false, o.Columns
		}
	}
	return w
}

// IsFromClassFolders reports whether the images in the named column came from a dataset with one folder per class.
func (o Options) IsFromClassFolders(column string) bool {
	return o.ClassFolders || slices.Contains(o.ClassFolderColumns, column)
}

// Paths implements Reader.
func (t *Table) Paths() ipcfile.Paths {
	paths, whole, file := ipcfile.Paths{}, t.opts.WholeColumns(), t.shards[0].File
	for _, f := range t.fields {
		if path := file.Paths()[f.Name]; path != nil && (!t.opts.Whole || whole.Keeps(path[0])) {
			paths[f.Name] = path
		}
	}
	return paths
}

// expandSelection returns the user's column selection, with the name of each flattened struct in file replaced by the
// names of its fields.
func (t *Table) expandSelection(file *ipcfile.File) schema.Selection {
	s := t.opts.Selection
	fieldsIn := file.FieldsByPrefix
	if s.Whole { // only fields with recorded paths can be reassembled into structs
		fieldsIn = file.Fields
	}
	s.Columns = nil
	for _, name := range t.opts.Columns {
		var fields []string
		if _, matrix := s.Matrices[name]; !matrix && !file.Has(name) {
			fields = t.sortColumns(fieldsIn(name))
		}
		if fields != nil {
			s.Columns = append(s.Columns, fields...)
		} else {
			s.Columns = append(s.Columns, name)
		}
	}
	return s
}

// exemptStructLists disables MaxLength truncation for columns that were flattened from a list of structs, if
// Options.Whole is set and they will be reassembled.
func (t *Table) exemptStructLists() {
	paths := t.Paths()
	for i, f := range t.fields {
		if t.opts.Whole && slices.Contains(paths[f.Name], "") {
			t.lists[i].MaxLength = math.MaxInt / 2
		}
	}
}

// encodeWhole returns a copy of the batch flat with every value serialized in the format of package value, as
// storage.Options.Whole requires. If decoded is not nil, its columns are included in the result.
func (r *batchReader) encodeWhole(flat, decoded *batch.Batch) (*batch.Batch, error) {
	columns := make([]batch.Column, len(r.fields))
	for i := range columns {
		src := flat.Layout.At(flat.Slab, i)
		if r.isEncoded(i, flat.Samples) {
			columns[i] = src
			continue
		}
		values, err := memory.Grow(value.Buffer(nil), len(src.Data)+16*src.Rows)
		if err != nil {
			return nil, fmt.Errorf("shards: cannot read column %q: %w", src.Name, err)
		}
		offsets := make([]int32, src.Rows+1)
		for k, sample := range flat.Samples {
			if err := r.locateSample(sample, &r.rowLocation); err != nil {
				return nil, err
			}
			if r.Absent != nil && r.Absent(src.Name, sample) {
				values.Absent()
			} else if err := ipcfile.Guard(func() error { return r.appendValue(&values, i, src, k) }); err != nil {
				return nil, r.sampleError(fmt.Errorf("column %q: %w", src.Name, err))
			}
			offsets[k+1] = int32(len(values))
			if int(offsets[k+1]) != len(values) {
				return nil, fmt.Errorf("shards: column %q exceeds the limit of 2 GiB per batch; use a smaller batch size", src.Name)
			}
		}
		columns[i] = batch.Column{Field: batch.Field{Name: src.Name, Type: batch.Uint8, Shape: []int{-1}}, Rows: src.Rows, Data: values, Offsets: offsets}
	}
	if decoded != nil {
		columns = mergeByColumn(r.isDecoded, columns, columnsOf(decoded))
	}
	return batch.From(flat.Step, columns...)
}

// isEncoded reports whether column i of the given samples is already stored in the serialized format that encodeWhole
// produces.
func (r *batchReader) isEncoded(i int, samples []int) bool {
	if r.columnInfo[i].Kind != string(ipcfile.Value) || r.Absent != nil || len(r.members[i]) != 1 {
		return false
	}
	return !slices.ContainsFunc(samples, func(sample int) bool {
		return r.locateSample(sample, &r.rowLocation) != nil || r.record.values[r.members[i][0]].Conversion != nil
	})
}

// appendValue serializes column i of the current row (r.rowLocation) and appends it to dst. Row k of src holds the
// data that was already copied from the file for that value.
func (r *batchReader) appendValue(dst *value.Buffer, i int, src batch.Column, k int) error {
	if r.record.values[i].AppendNested(dst, r.row) {
		if !r.record.file.Intact() {
			return fmt.Errorf("row %d: %w", r.row, r.record.file.FaultError(0))
		}
		return nil
	}
	_, matrix := r.opts.Matrices[src.Name]
	var nulls value.Nulls
	for _, member := range r.members[i] {
		v, c := &r.record.values[member], &r.columns[member]
		if filled := r.fills[member].Value != nil; v.Nulls == 0 || filled && c.Kind != ipcfile.Image {
			continue
		}
		item := c.Field
		if item.Ragged() {
			item = item.Item()
		}
		null := v.IsNull(r.row, c.Field.Values())
		nulls = v.InnerNulls(r.row, item.Values())
		switch {
		case matrix && (null || nulls != nil):
			dst.Add(value.Bad, fmt.Appendf(nil, "matrix column %q contains a null; set a replacement value with fill", c.Field.Name))
			return nil
		case null && !(c.Kind == ipcfile.Image && v.HasOnlyPath(r.row)):
			dst.Null(string(c.Kind))
			return nil
		}
	}
	if kind := r.columnInfo[i].Kind; kind == string(ipcfile.Image) && r.opts.IsFromClassFolders(src.Name) {
		dst.Add(value.Photo, src.Row(k).Data)
	} else {
		dst.Row(src, kind, k, nulls)
	}
	return nil
}
