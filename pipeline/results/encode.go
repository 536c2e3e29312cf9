package results

import (
	"bytes"
	"context"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
)

// encodeResults returns a function that calls process, and encodes its results as JSON lines.
func encodeResults[T any](process func(context.Context, *batch.Batch) ([]T, error)) func(context.Context, *batch.Batch) ([]byte, error) {
	return func(ctx context.Context, b *batch.Batch) ([]byte, error) {
		want := b.Rows() + len(b.Dropped)
		if want == 0 {
			return nil, nil
		}
		results, err := process(ctx, b)
		if err != nil {
			return nil, err
		}
		if len(results) != want {
			return nil, fmt.Errorf("the process function returned %d results, but %d are expected; return one for each of "+
				"the first Batch.Rows() rows (%d), and one for each entry of Batch.Dropped (%d)", len(results), want, b.Rows(), len(b.Dropped))
		}
		var lines []byte
		for i := range results {
			// Passing a pointer lets the encoder find a MarshalJSON method with a pointer receiver.
			line, err := stablejson.Marshal(&results[i])
			if err == nil {
				err = checkEncodable(reflect.ValueOf(&results[i]).Elem(), 0)
			}
			if err != nil {
				return nil, fmt.Errorf("cannot encode result %d of the batch with the samples %v as JSON: %w", i, b.Samples[:b.Rows()], err)
			}
			lines = append(append(lines, line...), '\n')
		}
		return lines, nil
	}
}

var (
	errorType         = reflect.TypeFor[error]()
	jsonMarshalerType = reflect.TypeFor[json.Marshaler]()
	textMarshalerType = reflect.TypeFor[encoding.TextMarshaler]()
)

// maxDepth ends the search in a cycle of embedded or shadowed fields, which encoding/json does not follow.
const maxDepth = 1000

// checkEncodable returns an error if v contains a value whose contents encoding/json silently omits: an error without
// its message, or a struct that has only unexported fields. depth is the number of values that enclose v.
func checkEncodable(v reflect.Value, depth int) error {
	if !v.IsValid() || isScalar(v.Type()) || depth > maxDepth || isMarshaler(v) {
		return nil
	}
	switch v.Kind() {
	case reflect.Interface:
		if err := checkErrorMessage(v.Elem()); err != nil {
			return err
		}
		return checkEncodable(v.Elem(), depth+1)
	case reflect.Pointer:
		return checkEncodable(v.Elem(), depth+1)
	case reflect.Slice, reflect.Array, reflect.Map:
		if isScalar(v.Type().Elem()) {
			return nil
		}
		for _, element := range v.Seq2() {
			if err := checkEncodable(element, depth+1); err != nil {
				return err
			}
		}
	case reflect.Struct:
		if isError(v.Type()) && isStoredAsEmpty(v) {
			return fmt.Errorf("an error of type %v would be stored as {}; store the result of its Error method instead", v.Type())
		}
		if hasData := v.Type().Size() > 0; hasData && !hasExportedField(v.Type()) {
			return fmt.Errorf("type %v has no exported fields, so it would be stored as {}; export them, or add a MarshalJSON method", v.Type())
		}
		return checkFields(v, depth)
	}
	return nil
}

// checkFields calls checkEncodable for the fields of the struct v that encoding/json stores.
func checkFields(v reflect.Value, depth int) error {
	for field, value := range v.Fields() {
		tag := field.Tag.Get("json")
		options := strings.Split(tag, ",")[1:]
		var err error
		switch {
		case tag == "-":
		case slices.Contains(options, "omitzero") && value.IsZero():
		case isOmittedError(field) && !value.IsZero():
			err = errors.New("the embedded error would be omitted; store the result of its Error method in an exported field")
		case embeddedStruct(field) != nil:
			if inner := reflect.Indirect(value); inner.IsValid() && depth < maxDepth {
				err = checkFields(inner, depth+1)
			}
		case field.IsExported(), field.Anonymous && field.Type.Kind() == reflect.Struct:
			err = checkEncodable(value, depth+1)
		}
		if err != nil {
			return fmt.Errorf("field %s: %w", field.Name, err)
		}
	}
	return nil
}

// checkErrorMessage returns an error if v, the contents of an interface, is an error whose JSON lacks its message.
func checkErrorMessage(v reflect.Value) error {
	isNil := !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil()
	if isNil || !v.Type().Implements(errorType) || isMarshaler(v) {
		return nil
	}
	message := v.Interface().(error).Error()
	stored, _ := json.Marshal(v.Interface()) // the whole result has already been encoded
	quoted, _ := json.Marshal(message)
	if bytes.Contains(stored, quoted) {
		return nil
	}
	return fmt.Errorf("the error %q would be stored as %s; store the result of its Error method instead", message, stored)
}

func isScalar(t reflect.Type) bool {
	return t.Kind() <= reflect.Complex128 || t.Kind() == reflect.String
}

// isMarshaler reports whether encoding/json lets v encode itself.
func isMarshaler(v reflect.Value) bool {
	t := v.Type()
	if v.CanAddr() && t.Kind() != reflect.Pointer && t.Kind() != reflect.Interface {
		t = reflect.PointerTo(t)
	}
	return t.Implements(jsonMarshalerType) || t.Implements(textMarshalerType)
}

// isError reports whether t or a pointer to it implements error.
func isError(t reflect.Type) bool {
	return t.Implements(errorType) || reflect.PointerTo(t).Implements(errorType)
}

// isStoredAsEmpty reports whether the JSON encoding of v is {}.
func isStoredAsEmpty(v reflect.Value) bool {
	if !v.CanInterface() {
		return false
	}
	stored, _ := json.Marshal(v.Interface())
	return string(stored) == "{}"
}

// isOmittedError reports whether field is an embedded error that contributes no field to the JSON object.
func isOmittedError(field reflect.StructField) bool {
	if inner := embeddedStruct(field); inner != nil {
		return isError(inner) && !hasExportedField(inner)
	}
	return field.Anonymous && !field.IsExported() && isError(field.Type)
}

// hasExportedField reports whether the struct type t has an exported field, directly or through embedding.
func hasExportedField(t reflect.Type) bool {
	for field := range t.Fields() { // the usual case, which allocates nothing
		if field.IsExported() && !field.Anonymous {
			return true
		}
	}
	return slices.ContainsFunc(reflect.VisibleFields(t), func(field reflect.StructField) bool {
		return field.IsExported() && embeddedStruct(field) == nil
	})
}

// embeddedStruct returns the struct type whose fields encoding/json promotes from field, or nil if there is none.
func embeddedStruct(field reflect.StructField) reflect.Type {
	t := field.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
	if !field.Anonymous || name != "" || t.Kind() != reflect.Struct {
		return nil
	}
	return t
}
