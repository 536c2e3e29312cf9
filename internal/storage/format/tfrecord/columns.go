package tfrecord

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/columns/hashcode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// features is the inferred schema of a TFRecord file. It maps each feature name to the properties of its values.
type features map[string]traits

// traits is a bit set of the properties that a feature has in at least one record. It determines the feature's column
// type.
type traits uint8

const (
	multiValued traits = 1 << iota // a record has more than one value
	notImage                       // a byte string is not an image
	notText                        // a byte string is not text
	predeclared                    // the type was passed to Part.Typed, so the file may lack the feature
	hasEmpty                       // a byte string is empty
	hasContent                     // a byte string is not empty
	undecided                      // the feature is read as bytes only because the inferred rows had no content
)

// isBlank reports whether the feature consists of single byte strings that are all empty.
func (t traits) isBlank() bool { return t == hasEmpty }

// accepts reports whether a value with the given traits fits the column type that t implies.
func (t traits) accepts(value traits) bool {
	if !t.isBlank() {
		t |= hasEmpty | hasContent
	}
	return value&^t == 0
}

// resolveBlanks makes each blank feature text if the user has declared that type. In a stream, which cannot start
// over with another type, the remaining blank features accept any bytes.
func (all features) resolveBlanks(set *format.Set) {
	for name, t := range all {
		switch {
		case !t.isBlank():
		case set.Types[name] == "string" || set.Hashes[name] > 0:
			all[name] = notImage
		case set.Mode.Streamed:
			all[name] = notImage | notText | undecided
		}
	}
}

// warnLateText warns if a stream returns text as bytes. late holds the traits of the values that the undecided
// features have had in file so far.
func warnLateText(notes note.Sink, file *format.File, late features) {
	for _, name := range slices.Sorted(maps.Keys(late)) {
		if t := late[name]; t&hasContent != 0 && t&notText == 0 {
			notes.Warnf("%s: column %q contains text, but is read as bytes because it is empty in the first rows of the stream; "+
				"specify the type string in Options.Types, or create an index with shardfeed index and stream that", file.Name, name)
		}
	}
}

// featuresOf returns the schema with which a file is read as the given columns.
func featuresOf(columns []format.Column) features {
	all := features{}
	for _, c := range columns {
		switch {
		case c.IsList():
			all[c.Name] = multiValued | notImage | notText
		case c.Kind == ipcfile.Image:
			all[c.Name] = notText
		case c.Kind == ipcfile.Text:
			all[c.Name] = notImage
		case c.Blank || c.Kind == "":
			all[c.Name] = notImage | notText | undecided
		default:
			all[c.Name] = notImage | notText
		}
		all[c.Name] |= predeclared
	}
	return all
}

func traitsOf(steps []feature, inSequence bool) (t traits) {
	if inSequence {
		return multiValued
	}
	if steps[0].len() > 1 {
		t = multiValued
	}
	for _, v := range steps[0].bytes {
		if len(v) == 0 {
			t |= hasEmpty
			continue
		}
		t |= hasContent
		if !format.IsImage(v) {
			t |= notImage
		}
		if !utf8.Valid(v) || bytes.IndexByte(v, 0) >= 0 {
			t |= notText
		}
	}
	return t
}

// read decodes all records of file using this schema, and passes them to write in blocks. It returns a
// *format.TypeError if a feature does not match the schema.
func (all features) read(ctx context.Context, notes note.Sink, file *format.File, set *format.Set, write func([]format.Column) error) error {
	late, faults := features{}, format.ColumnErrors{}
	write = faults.WrapWrite(write)
	rows := format.NewRows(file.Name, func(columns []format.Column) error {
		for i, c := range columns {
			t := all[c.Name]
			columns[i].Blank = c.Kind == ipcfile.Bytes && (t.isBlank() || t&undecided != 0)
			if n := set.NumHashCodes(c.Name); n > 0 && t&multiValued != 0 && c.Kind == ipcfile.JSON {
				columns[i] = format.UnreadableColumn(c.Name, c.Rows, fmt.Errorf("cannot hash feature %q: its steps differ in length; "+
					"pad them to one length, or hash the values in a transform", c.Name))
			} else if n > 0 && t&multiValued != 0 && c.Type == batch.Int64 {
				columns[i].Encodings = format.HashedEncodings(nil, n)
			}
		}
		warnLateText(notes, file, late)
		return write(columns)
	})
	names := slices.Sorted(maps.Keys(all)) // features are unordered in the file
	values := map[string]any{}
	newFeatures := features{} // the traits so far of the features for which format.Mode.IsLate is true
	err := eachRecord(ctx, file, math.MaxInt, func(example []byte) error {
		clear(values)
		err := eachFeature(example, func(name string, steps []feature, inSequence bool) (err error) {
			t, ok := all[name]
			switch {
			case set.Mode.Streamed && !set.Wanted.Has(name):
				return nil
			case !ok && set.Mode.IsLate != nil && set.Mode.IsLate(name):
				newFeatures[name] |= traitsOf(steps, inSequence)
				value, err := newFeatures[name].value(steps, inSequence)
				if err = cmp.Or(err, rows.Set(name, value)); err != nil { // the program may not use the feature
					faults[name] = err
				}
				return nil
			case set.Mode.Streamed && !ok: // the stream reports the new column
				list, err := multiValued.value(steps, inSequence)
				return cmp.Or(err, rows.Set(name, list))
			case !ok || !t.accepts(traitsOf(steps, inSequence)):
				return &format.TypeError{Column: name, Err: fmt.Errorf("feature %q: %w", name, format.ErrType)}
			case set.Mode.Streamed && t&undecided != 0:
				late[name] |= traitsOf(steps, inSequence)
			}
			if n := set.NumHashCodes(name); n > 0 && t&multiValued != 0 {
				steps = hashFeatures(steps, n)
			}
			values[name], err = t.value(steps, inSequence)
			return err
		})
		for _, name := range names {
			value, present := values[name]
			// omit the column, so that the stream notices that it is missing
			lacks := set.Mode.Streamed && !present && all[name]&predeclared != 0
			if err == nil && !lacks {
				err = rows.Set(name, value)
			}
		}
		if err != nil {
			return err
		}
		return rows.End()
	})
	if err != nil {
		return err
	}
	if set.Mode.Streamed && rows.Width() == 0 {
		rows.Column("") // a block needs at least one column, and the stream ignores this one
	}
	return rows.Flush()
}

// value converts one feature of a record to a value for format.Rows.Set, with the type that t implies. steps has one
// element per sequence step if inSequence is set, and exactly one otherwise.
func (t traits) value(steps []feature, inSequence bool) (any, error) {
	if inSequence {
		return sequenceValue(steps)
	}
	f := steps[0]
	switch {
	case t&multiValued != 0:
		return f.list()
	case len(f.ints) > 0:
		return f.ints[0], nil
	case len(f.floats) > 0:
		return batch.Values("", f.floats), nil
	case len(f.bytes) == 0:
		return nil, nil
	case t.isBlank():
		return f.bytes[0], nil
	case t&notImage == 0:
		return format.Image(f.bytes[0]), nil
	case t&notText == 0:
		return format.Text(f.bytes[0]), nil
	}
	return f.bytes[0], nil
}

// hashFeatures replaces the integers and byte strings of a list with their hash codes. Otherwise a list of byte strings
// would become JSON, in which base64 is indistinguishable from text.
func hashFeatures(steps []feature, n int64) []feature {
	hashed := make([]feature, len(steps))
	var digits []byte
	for i, f := range steps {
		hashed[i].floats = f.floats
		for _, v := range f.ints {
			digits = strconv.AppendInt(digits[:0], v, 10)
			hashed[i].ints = append(hashed[i].ints, hashcode.Of(digits, n))
		}
		for _, v := range f.bytes {
			hashed[i].ints = append(hashed[i].ints, hashcode.Of(v, n))
		}
	}
	return hashed
}
