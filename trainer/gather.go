package trainer

import (
	"bytes"
	"context"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
)

// Gather returns the values of all ranks, by rank. It sends them as JSON, and
// is meant for small values such as settings and metrics.
//
// Because JSON omits unexported fields, Gather returns an error if such a field is not zero,
// unless it has the tag `json:"-"`. If one rank cannot encode its value, all ranks fail.
func Gather[T any](ctx context.Context, g AllGatherer, mine T) ([]T, error) {
	text, encodeErr := json.Marshal(mine)
	if encodeErr == nil {
		encodeErr = checkExported(reflect.ValueOf(mine))
	}
	if encodeErr != nil {
		text = []byte(encodeErrorPrefix + encodeErr.Error())
	}
	texts, err := g.AllGather(ctx, text)
	if encodeErr != nil {
		return nil, fmt.Errorf("trainer: Gather cannot encode the value from rank %d: %w", g.Rank(), encodeErr)
	}
	if err != nil {
		return nil, err
	}
	all := make([]T, len(texts))
	for rank, text := range texts {
		if why, ok := bytes.CutPrefix(text, []byte(encodeErrorPrefix)); ok {
			return nil, fmt.Errorf("trainer: Gather cannot encode the value from rank %d: %s", rank, why)
		}
		if err := json.Unmarshal(text, &all[rank]); err != nil {
			return nil, fmt.Errorf("trainer: Gather cannot decode the value from rank %d: %w", rank, err)
		}
	}
	return all, nil
}

// encodeErrorPrefix marks the error message that a rank sends when it cannot encode its value. Valid JSON never
// starts with this prefix.
const encodeErrorPrefix = "!"

// checkExported returns an error if v contains a non-zero unexported field, which JSON encoding would silently drop.
// To rule out cycles, call it only after json.Marshal has accepted v.
func checkExported(v reflect.Value) error {
	if !v.IsValid() || hasCustomMarshaler(v) {
		return nil
	}
	var children []reflect.Value
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		children = append(children, v.Elem())
	case reflect.Slice, reflect.Array, reflect.Map:
		for _, element := range v.Seq2() {
			children = append(children, element)
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			embeds := field.Anonymous && reflect.Indirect(value).Kind() == reflect.Struct
			switch {
			case field.Tag.Get("json") == "-":
			case field.IsExported() || embeds:
				children = append(children, value)
			case !value.IsZero():
				return fmt.Errorf("unexported field %s of %v cannot be encoded as JSON; export the field", field.Name, v.Type())
			}
		}
	}
	for _, value := range children {
		if err := checkExported(value); err != nil {
			return err
		}
	}
	return nil
}

// hasCustomMarshaler reports whether v implements json.Marshaler or encoding.TextMarshaler, as time.Time does.
func hasCustomMarshaler(v reflect.Value) bool {
	t := v.Type()
	if v.CanAddr() && t.Kind() != reflect.Pointer && t.Kind() != reflect.Interface {
		t = reflect.PointerTo(t)
	}
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}
