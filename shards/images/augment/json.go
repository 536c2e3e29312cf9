package augment

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
)

// opTypes maps the name of each operation to its Go type.
var opTypes = indexByName(
	RandomResizedCrop{}, Resize{}, CenterCrop{}, RandomCrop{}, RandomHorizontalFlip{}, RandomVerticalFlip{},
	RandAugment{}, TrivialAugmentWide{},
	ColorJitter{}, Grayscale{}, RandomGrayscale{}, GaussianBlur{}, RandomSolarize{},
	ToBytes{}, ToFloats{}, Normalize{}, RandomErasing{},
	RandomApply{}, Compose{}, Identity{},
)

func indexByName(ops ...Op) map[string]reflect.Type {
	named := map[string]reflect.Type{}
	for _, op := range ops {
		t := reflect.TypeOf(op)
		named[t.Name()] = t
	}
	return named
}

// MarshalJSON encodes the list as an array of objects, each with an operation's fields and its name in "Op".
func (l List) MarshalJSON() ([]byte, error) {
	objects := make([]map[string]any, len(l))
	for i, op := range l {
		name, err := opName(op)
		if err != nil {
			return nil, fmt.Errorf("augment: %w", err)
		}
		objects[i] = map[string]any{"Op": name}
		for field, value := range reflect.ValueOf(op).Fields() {
			if !value.IsZero() {
				objects[i][field.Name] = value.Interface()
			}
		}
	}
	return json.Marshal(objects)
}

// maxNesting limits the nesting depth of a JSON operation list. Each RandomApply or Compose adds two levels, and
// causes its contents to be parsed again.
const maxNesting = 64

// UnmarshalJSON decodes the output of MarshalJSON. It returns an error for unknown operations and fields,
// but does not validate the field values; use [List.Supported] for that.
func (l *List) UnmarshalJSON(data []byte) error {
	if isTooDeep(data) {
		return fmt.Errorf("augment: operation list is nested more than %d levels deep", maxNesting)
	}
	var objects []map[string]json.RawMessage
	if err := json.Unmarshal(data, &objects); err != nil {
		return fmt.Errorf("augment: %w", err)
	}
	var list List
	for i, fields := range objects {
		op, err := unmarshalOp(fields)
		if err != nil {
			return fmt.Errorf("augment: operation %d: %w", i, err)
		}
		list = append(list, op)
	}
	*l = list
	return nil
}

func isTooDeep(data []byte) bool {
	tokens := json.NewDecoder(bytes.NewReader(data))
	for depth := 0; depth <= maxNesting; {
		token, err := tokens.Token()
		if err != nil {
			return false
		}
		switch token {
		case json.Delim('['), json.Delim('{'):
			depth++
		case json.Delim(']'), json.Delim('}'):
			depth--
		}
	}
	return true
}

func unmarshalOp(fields map[string]json.RawMessage) (Op, error) {
	var name string
	if json.Unmarshal(fields["Op"], &name) != nil {
		return nil, errors.New(`missing operation name; set "Op" to a string such as "RandAugment"`)
	}
	t, ok := opTypes[name]
	if !ok {
		return nil, fmt.Errorf("unknown operation %q", name)
	}
	delete(fields, "Op")
	op := reflect.New(t).Elem()
	for key, data := range fields {
		field := op.FieldByName(key)
		if !field.IsValid() {
			return nil, fmt.Errorf("%s has no field %q", name, key)
		}
		if err := unmarshalField(data, field); err != nil {
			return nil, fmt.Errorf("%s.%s: %w", name, key, err)
		}
	}
	return op.Interface().(Op), nil
}

// unmarshalField decodes JSON data into field. Unlike encoding/json, which silently truncates or pads arrays, it
// returns an error if an array has the wrong length.
func unmarshalField(data []byte, field reflect.Value) error {
	if err := json.Unmarshal(data, field.Addr().Interface()); err != nil {
		return err
	}
	array := reflect.Indirect(field)
	if array.Kind() != reflect.Array {
		return nil
	}
	var items []json.RawMessage
	if err := json.Unmarshal(data, &items); err != nil {
		return err
	}
	if items != nil && len(items) != array.Len() {
		return fmt.Errorf("the JSON array has %d values, expected %d", len(items), array.Len())
	}
	return nil
}
