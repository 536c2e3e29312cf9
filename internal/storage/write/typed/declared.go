package typed

import (
	"bytes"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// Declare returns the type of a batch column. kind and classes are the corresponding fields of shards.Column.
func Declare(f batch.Field, kind string, classes []string) coltype.Type {
	var t coltype.Type
	switch kind {
	case "value":
	case "json":
		t.Facts = coltype.AsJSON
	case "number":
		t.Kind = coltype.Number
		t.Number = f.Type
		t.Feature = ClassFeature(classes)
	default:
		t.Kind = coltype.Kind(kind)
	}
	for i := len(f.Shape) - 1; i >= 0 && (kind == "number" || kind == "bool"); i-- {
		t = coltype.Type{Base: coltype.Base{Kind: coltype.List, Size: f.Shape[i]}, Of: []coltype.Type{t}}
		if f.Shape[i] > 0 && i == 0 {
			t.Facts = coltype.Tensor
		} else if f.Shape[i] > 0 {
			t.Facts = coltype.Fixed
		}
	}
	t.Name = f.Name
	return t
}

// ClassFeature returns the Hugging Face ClassLabel feature for the class names, as JSON, or "" if there are none.
func ClassFeature(classes []string) string {
	if len(classes) == 0 {
		return ""
	}
	text, _ := stablejson.Marshal(map[string]any{"_type": "ClassLabel", "names": classes}) // marshaling strings cannot fail
	return string(text)
}

// DeclaredByArrow returns the types in the schema of an Arrow stream that Python has written.
func DeclaredByArrow(stream []byte) (types []coltype.Type, err error) {
	err = arrow.ReadWhole("the table", bytes.NewReader(stream), 0, func(_ []format.Column, declared []coltype.Type) error {
		types = declared
		return nil
	})
	return types, err
}
