package batch

import (
	"bytes"
	"encoding"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
)

// FromStructs returns a batch that contains a copy of rows, which must have one element per sample of the step.
// It is the inverse of [Scan], whose documentation explains how columns are named. Use it in the Read function
// of a custom dataset, or pass the result to shards.Writer.WriteBatch.
//
// If step.Samples is nil, the samples are numbered from 0. In a pipeline's Transform, pass the input batch's
// step; if you drop or reorder rows, do the same to its Samples.
//
// Fields are stored as follows:
//
//   - An array of numbers becomes a fixed-shape column.
//   - Text, a slice of numbers, or a slice of such arrays becomes a ragged (variable-length) column.
//   - A struct becomes one column per field.
//   - A nil pointer becomes a null. A nil slice does not.
//   - Any other value, such as a []string, a [][]int or a map, becomes JSON. If it cannot be encoded,
//     the error is a *[SampleError].
func FromStructs[T any](step Step, rows []T) (*Batch, error) {
	tree, err := treeOf(reflect.TypeFor[T](), forBatchRows) // describes T, with one member per field
	if err != nil {
		return nil, err
	}
	unnumbered := step.Samples == nil
	if unnumbered {
		for sample := range rows {
			step.Samples = append(step.Samples, sample)
		}
	}
	if len(rows) != len(step.Samples) {
		return nil, fmt.Errorf("batch: FromStructs got %d rows, but the step has %d samples", len(rows), len(step.Samples))
	}
	values := make([]reflect.Value, len(rows))
	for i := range rows {
		values[i] = reflect.ValueOf(&rows[i]).Elem()
	}
	// Nulls must be non-nil even if it stays empty. A pipeline treats nil as "unknown", and would copy
	// the nulls of the Transform's input to this batch.
	e := encoder{draft: Batch{Step: step, Nulls: map[string][]Null{}, Kinds: map[string]string{}}}
	if err := e.add(tree.member, values); err != nil {
		return nil, err
	}
	b, err := From(step, e.columns...)
	if err != nil {
		return nil, err
	}
	b.Nulls = e.draft.Nulls
	b.Kinds = e.draft.Kinds
	b.Traits.Unnumbered = unnumbered // lets a pipeline replace the placeholders 0, 1, ... with real sample indices
	b.Traits.FromStructs = true      // keeps a Transform's output from inheriting the file format of its input
	return b, nil
}

// encoder collects the columns of a batch of structs.
type encoder struct {
	draft   Batch // only Step, Nulls and Kinds are used
	columns []Column
}

// add appends the columns for m, which is the row struct or one of its fields. values holds m's value
// in each row, or the zero reflect.Value if an enclosing struct pointer is nil.
func (e *encoder) add(m member, values []reflect.Value) error {
	for i := range values {
		values[i] = reflect.Indirect(values[i])
	}
	hasColumnPerField := len(m.members) > 0 && indirect(m.typ).Kind() == reflect.Struct
	if !hasColumnPerField {
		return e.addColumn(m, values)
	}
	first := len(e.columns)
	for _, field := range m.members {
		inner := make([]reflect.Value, len(values))
		for i, v := range values {
			if v.IsValid() {
				inner[i] = v.Field(field.index)
			}
		}
		if err := e.add(field, inner); err != nil {
			return err
		}
	}
	if m.typ.Kind() != reflect.Pointer {
		return nil
	}
	return e.checkStructPointers(m, values, e.columns[first:])
}

// checkStructPointers fails if a row has a non-nil pointer to struct m, but only nulls in m's columns.
// Scan would read that back as a nil pointer.
func (e *encoder) checkStructPointers(m member, values []reflect.Value, columns []Column) error {
	for row, v := range values {
		hasValue := func(c Column) bool {
			nulls := e.draft.Nulls[c.Name]
			isNull := nulls != nil && nulls[row].Row // Row means that the entire row is null
			return !isNull
		}
		if v.IsValid() && !slices.ContainsFunc(columns, hasValue) {
			return m.sampleError(e.draft.Samples[row], errors.New("cannot encode a pointer to a struct with only nil fields, "+
				"because it would be read back as nil; use a nil pointer or a non-pointer struct"))
		}
	}
	return nil
}

// addColumn encodes the values of field m as a single column.
func (e *encoder) addColumn(m member, values []reflect.Value) error {
	// A struct without exported fields cannot be written. The treeOf call in FromStructs accepts one if Scan
	// can set it through a method, such as sql.Scanner's, so check such structs for fields here.
	item, _ := innermostItem(m.typ)
	if isPlainStruct(item) && scansWithoutFields(item) {
		if _, err := treeOf(item, forJSONObjects); err != nil { // fails if there are no usable fields
			return fmt.Errorf("batch: field %s: %w", m.path, err)
		}
	}
	c, kind := columnOf(m)
	c.Rows = len(values)
	if c.Ragged() {
		c.Offsets = make([]int32, c.Rows+1)
	}
	for row, v := range values {
		var null Null
		switch {
		case !v.IsValid():
			null.Row = true
			c.Data = append(c.Data, make([]byte, c.RowBytes())...)
		case kind == "string" || kind == "json":
			text, err := textOf(v, kind)
			if err != nil {
				return m.sampleError(e.draft.Samples[row], err)
			}
			c.Data = append(c.Data, text...)
		default:
			c.appendNumbers(v, &null)
		}
		if null.Any() {
			e.draft.SetNull(c.Name, row, null)
		}
		if c.Ragged() {
			c.Offsets[row+1] = int32(len(c.Data) / c.Item().RowBytes()) // From detects an overflow
		}
	}
	e.columns = append(e.columns, c)
	if c.Bool {
		kind = "bool"
	}
	if kind != "" {
		e.draft.Kinds[c.Name] = kind
	}
	return nil
}

// columnOf returns an empty column for field m, and its kind: "string", "json", or "" for numbers.
func columnOf(m member) (Column, string) {
	t := indirect(m.typ)
	number, shape := tensorOf(t) // for [][3]int: Int and [-1 3]; Invalid if t is not made of numbers
	c := Column{Field: Field{Name: m.column, Type: numberTypes[number], Shape: shape}, Bool: number == reflect.Bool}
	if number != reflect.Invalid && !slices.Contains(c.Item().Shape, -1) { // only the first dimension may vary
		return c, ""
	}
	c = Column{Field: Field{Name: m.column, Type: Uint8, Shape: []int{-1}}}
	if acceptsText(t) {
		return c, "string"
	}
	return c, "json"
}

// appendNumbers appends the numbers in v to c.Data. If they are pointers, it records the nil ones in null.
func (c *Column) appendNumbers(v reflect.Value, null *Null) {
	if v.Kind() == reflect.Pointer {
		null.Values = append(null.Values, v.IsNil())
		v = v.Elem()
	}
	switch memory := memoryOf(v, c.Type); {
	case memory != nil: // v's bytes are already in the column's format
		c.Data = append(c.Data, memory...)
	case isList(v):
		for i := range v.Len() {
			c.appendNumbers(v.Index(i), null)
		}
	case !v.IsValid() || v.IsZero(): // nil, false or 0
		c.Data = append(c.Data, make([]byte, c.Type.Size())...)
	case c.Bool:
		c.Data = append(c.Data, 1)
	default: // int or uint on a 32-bit platform
		c.Data = binary.NativeEndian.AppendUint64(c.Data, v.Convert(reflect.TypeFor[uint64]()).Uint())
	}
}

// textOf encodes v for a column of kind "string" or "json".
func textOf(v reflect.Value, kind string) ([]byte, error) {
	pointer := v.Addr().Interface()
	if kind == "json" {
		text, err := json.Marshal(pointer)
		// Marshal silently replaces invalid UTF-8 with the escape \ufffd, and never writes that escape otherwise.
		// The text \\ufffd is only an escaped backslash followed by letters, so remove those backslashes first.
		hasReplacement := func() bool {
			return bytes.Contains(bytes.ReplaceAll(text, []byte(`\\`), nil), []byte(`\ufffd`))
		}
		if !hasOwnEncoding(v.Type()) && hasReplacement() {
			return nil, errors.New("cannot encode invalid UTF-8 as JSON; use []byte instead of string")
		}
		return text, err
	}
	if marshaler, ok := pointer.(encoding.TextMarshaler); ok && hasUnmarshalText(v.Type()) {
		return marshaler.MarshalText()
	}
	if v.Kind() != reflect.String {
		return nil, fmt.Errorf("type %v implements UnmarshalText, so it must also implement MarshalText", v.Type())
	}
	return []byte(v.String()), nil
}
