package arrow

import (
	"encoding/json"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// declaredTypes returns the types of the schema's top-level fields, for format.Part.Declared. It omits
// unsupported fields, and values that are stored as flattened columns plus a lossless JSON column.
func (n *File) declaredTypes(schema *arrow.Schema, hints *ipcfile.File) (types []coltype.Type, err error) {
	err = ipcfile.Guard(func() error {
		for i, field := range schema.Fields() {
			m := hints.Meanings()[field.Name]
			hasExactColumn := m.Exact || m.Member && !m.Typed
			if hasExactColumn || n.unsupported[i] != "" {
				continue
			}
			e, err := newEncoder(hints, field.Name, field, n.originalField(i, field))
			if err != nil {
				return err
			}
			e.applyMeaning(m)
			t := e.declaredType()
			if slices.Contains(hints.Index(), field.Name) {
				t.Facts |= coltype.Index
			}
			types = append(types, t)
		}
		return nil
	})
	return types, err
}

var kinds = map[value.Tag]coltype.Kind{
	value.Null: coltype.Null, value.Number: coltype.Number, value.Text: coltype.Text, value.Bytes: coltype.Bytes, value.JSON: coltype.JSON,
	value.Image: coltype.Image, value.Decimal: coltype.Decimal, value.List: coltype.List, value.Numbers: coltype.List, value.Struct: coltype.Struct,
	value.Timestamp: coltype.Timestamp, value.Date: coltype.Date, value.Time: coltype.Time, value.Duration: coltype.Duration,
}

// declaredType returns the type of the values that e encodes.
func (e *encoder) declaredType() coltype.Type {
	t := coltype.Type{Base: coltype.Base{Name: e.name, Kind: kinds[e.tag], Unit: e.unit, Zone: e.timeZone}, Facts: e.facts()}
	if e.meaning.Tagged && e.meaning.Hidden {
		return coltype.Type{Base: coltype.Base{Name: e.name}, Facts: t.Facts}
	}
	if _, isKnown := kinds[e.tag]; !isKnown || e.meaning.Tagged { // unions and intervals have no coltype.Kind
		return coltype.Type{Base: coltype.Base{Name: e.name}, Facts: coltype.AsJSON}
	}
	t.Notes = e.annotations()
	switch stored := e.storedType.(type) {
	case arrow.DecimalType:
		t.Precision = int(stored.GetPrecision())
		t.Scale = int(stored.GetScale())
	case *arrow.FixedSizeBinaryType:
		t.Size = stored.ByteWidth
		t.Facts |= coltype.Fixed
	case *arrow.MapType:
		t.Kind = coltype.Map
		t.Of = []coltype.Type{e.children[0].children[0].declaredType(), e.children[0].children[1].declaredType()}
		for i := range t.Of {
			t.Of[i].Facts |= t.Facts & coltype.AsCount
		}
		return t
	}
	if fixed, ok := underlyingType(e.originalField.Type).(*arrow.FixedSizeListType); ok && !e.meaning.Varies {
		t.Size = int(fixed.Len())
		t.Facts |= coltype.Fixed
	}
	switch e.tag {
	case value.Number:
		t.Number = e.numberType
		if e.numberType == value.Bool {
			t.Kind = coltype.Bool
		}
	case value.Numbers: // these lists are stored as bytes
		t.Of = []coltype.Type{{}}
	case value.List, value.Struct:
		for _, below := range e.children {
			t.Of = append(t.Of, below.declaredType())
		}
	}
	if e.meaning.Bool {
		markFromPython(&t)
	}
	return t
}

// markFromPython flags t and its nested types as created by Python, so that their booleans are stored as uint8 when
// they are written again.
func markFromPython(t *coltype.Type) {
	t.Facts |= coltype.FromPython
	for i := range t.Of {
		markFromPython(&t.Of[i])
	}
}

func (e *encoder) facts() (facts coltype.Facts) {
	m := e.meaning
	if m.AsJSON {
		facts |= coltype.AsJSON
	}
	if m.AsBytes {
		facts |= coltype.AsBytes
	}
	if m.AsCount {
		facts |= coltype.AsCount
	}
	if m.Hidden {
		facts |= coltype.Hidden
	}
	isJSONList := m.Nulls == value.NullsAreList && m.Typed && !m.AsJSON
	if m.Nulls == value.NullsStay || isJSONList {
		facts |= coltype.FromJSON
	}
	return facts
}

// annotations returns the Arrow extension type and the Hugging Face feature of e's field. The feature is omitted if
// it adds nothing to the Arrow type.
func (e *encoder) annotations() (notes coltype.Notes) {
	if name, _ := e.originalField.Metadata.GetValue(ipcfile.Extension); name != ipcfile.JSONType &&
		underlyingType(e.originalField.Type) == e.originalField.Type {
		notes.Extension = name
		notes.ExtensionData, _ = e.originalField.Metadata.GetValue(ipcfile.ExtensionData)
	}
	var feature struct {
		Type string `json:"_type"`
	}
	describesField := e.tag != value.List || notes.Extension != "" // a plain list's feature describes its items
	if json.Unmarshal(e.feature.Text, &feature) == nil && feature.Type != "Value" && describesField {
		var members any
		_ = json.Unmarshal(e.feature.Text, &members) // cannot fail: the text was parsed above
		text, _ := json.Marshal(members)             // normalize, so that equal features have equal text
		notes.Feature = string(text)
	}
	return notes
}
