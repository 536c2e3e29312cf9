package mapped

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
)

// WholeColumns returns the columns that keep their nested structure because Options.Whole is set.
func (o Options) WholeColumns() (w ipcfile.Whole) {
	w.All = o.Whole
	if !o.Whole {
		return w
	}
	w.Flat = slices.Clone(o.Categories)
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
func (o Options) HasPhotos(column string) bool {
	return o.ClassFolders || slices.Contains(o.Photos, column)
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
func (t *Table) selection(file *ipcfile.File) schema.Selection {
	s := t.opts.Selection
	fieldsIn := file.Within
	if s.Whole { // only fields with recorded paths can be reassembled into structs
		fieldsIn = file.Fields
	}
	s.Columns = nil
	for _, name := range t.opts.Columns {
		var fields []string
		if _, matrix := s.Matrices[name]; !matrix && !file.Has(name) {
			fields = t.inOrder(fieldsIn(name))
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
func (t *Table) keepListsOfStructs() {
	paths := t.Paths()
	for i, f := range t.fields {
		if t.opts.Whole && slices.Contains(paths[f.Name], "") {
			t.lists[i].Most = math.MaxInt / 2
		}
	}
}

// encodeWhole returns a copy of the batch flat with every value serialized in the format of package value, as
// shards.Options.Whole requires. If decoded is not nil, its columns are included in the result.
func (r *reader) encode(flat, rest *batch.Batch) (*batch.Batch, error) {
	columns := make([]batch.Column, len(r.fields))
	for i := range columns {
		from := flat.Layout.At(flat.Slab, i)
		if r.isEncoded(i, flat.Samples) {
			columns[i] = from
			continue
		}
		values, offsets := make(value.Buffer, 0, len(from.Data)+16*from.Rows), make([]int32, from.Rows+1)
		for k, sample := range flat.Samples {
			if err := r.at(sample, &r.rowLocation); err != nil {
				return nil, err
			}
			if r.Absent != nil && r.Absent(from.Name, sample) {
				values.Absent()
			} else if err := ipcfile.Guard(func() error { return r.addValue(&values, i, from, k) }); err != nil {
				return nil, r.fail(fmt.Errorf("column %q: %w", from.Name, err))
			}
			offsets[k+1] = int32(len(values))
			if int(offsets[k+1]) != len(values) {
				return nil, fmt.Errorf("shards: column %q exceeds the limit of 2 GiB per batch; use a smaller batch size", from.Name)
			}
		}
		columns[i] = batch.Column{Field: batch.Field{Name: from.Name, Type: batch.Uint8, Shape: []int{-1}}, Rows: from.Rows, Data: values, Offsets: offsets}
	}
	if rest != nil {
		columns = interleave(r.inRest, columns, columnsOf(rest))
	}
	return batch.From(flat.Step, columns...)
}

// isEncoded reports whether column i of the given samples is already stored in the serialized format that encodeWhole
// produces.
func (r *reader) isEncoded(i int, samples []int) bool {
	if r.about[i].Kind != string(ipcfile.Value) || r.Absent != nil || len(r.members[i]) != 1 {
		return false
	}
	return !slices.ContainsFunc(samples, func(sample int) bool {
		return r.at(sample, &r.rowLocation) != nil || r.record.values[r.members[i][0]].Converted != nil
	})
}

// appendValue serializes column i of the current row (r.rowLocation) and appends it to dst. Row k of src holds the
// data that was already copied from the file for that value.
func (r *reader) addValue(to *value.Buffer, i int, from batch.Column, k int) error {
	if r.record.values[i].AddWhole(to, r.row) {
		if !r.record.file.Intact() {
			return fmt.Errorf("row %d: %w", r.row, r.record.file.WhyUnreadable(0))
		}
		return nil
	}
	_, matrix := r.opts.Matrices[from.Name]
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
		null := v.Null(r.row, c.Field.Values())
		nulls = v.NullsIn(r.row, item.Values())
		switch {
		case matrix && (null || nulls != nil):
			to.Add(value.Bad, fmt.Appendf(nil, "matrix column %q contains a null; set a replacement value with fill", c.Field.Name))
			return nil
		case null && !(c.Kind == ipcfile.Image && v.OnlyPath(r.row)):
			to.Null(string(c.Kind))
			return nil
		}
	}
	if kind := r.about[i].Kind; kind == string(ipcfile.Image) && r.opts.HasPhotos(from.Name) {
		to.Add(value.Photo, from.Row(k).Data)
	} else {
		to.Row(from, kind, k, nulls)
	}
	return nil
}
