package typed

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// withExactColumns returns the columns to store for the given top-level fields. Each field that has Exact set is
// followed by a text column for the values that its Arrow type cannot represent.
func withExactColumns(keys []coltype.Field) (columns []coltype.Field) {
	for _, key := range keys {
		columns = append(columns, key)
		if key.Exact {
			exact := coltype.Field{Meaning: value.Meaning{Exact: true, Key: key.Name, Columns: []string{key.Name}}}
			exact.Name = key.Name + value.ExactSuffix
			exact.Kind = coltype.Text
			columns = append(columns, exact)
		}
	}
	return columns
}

// arrowSchema returns the Arrow schema for a shard with the given columns, and the class file that it refers to, if any.
func arrowSchema(columns []coltype.Field) (_ *arrow.Schema, classFile []byte, err error) {
	fields := make([]arrow.Field, len(columns))
	features := map[string]any{}
	for i, c := range columns {
		fields[i] = arrowField(c, c.Name)
		if needsFeature(c) {
			features[c.Name] = huggingFaceFeature(c)
		}
	}
	pairs, classFile, err := ipcfile.EncodeFeatures(features)
	metadata := arrow.MetadataFrom(pairs)
	return arrow.NewSchema(fields, &metadata), classFile, err
}

func arrowField(f coltype.Field, name string) arrow.Field {
	var keys, values []string
	if f.Kind == coltype.JSON || f.Kind == coltype.Tagged {
		f.Extension = ipcfile.JSONType
	}
	if f.Extension != "" {
		keys = append(keys, ipcfile.Extension, ipcfile.ExtensionData)
		values = append(values, f.Extension, f.ExtensionData)
	}
	if meaning := f.Meaning.String(); meaning != "" {
		keys = append(keys, ipcfile.MeaningKey)
		values = append(values, meaning)
	}
	return arrow.Field{Name: name, Type: arrowType(f), Nullable: true, Metadata: arrow.NewMetadata(keys, values)}
}

var arrowTimeUnits = map[time.Duration]arrow.TimeUnit{
	time.Second: arrow.Second, time.Millisecond: arrow.Millisecond, time.Microsecond: arrow.Microsecond, time.Nanosecond: arrow.Nanosecond,
}

func arrowType(f coltype.Field) arrow.DataType {
	switch f.Kind {
	case coltype.Bool:
		return arrow.FixedWidthTypes.Boolean
	case coltype.Number:
		return ipcfile.NumericTypes[f.Number]
	case coltype.Text, coltype.JSON, coltype.Tagged:
		return arrow.BinaryTypes.String
	case coltype.Bytes:
		if f.Size > 0 {
			return &arrow.FixedSizeBinaryType{ByteWidth: f.Size}
		}
		return arrow.BinaryTypes.Binary
	case coltype.Image:
		return ipcfile.ImageType
	case coltype.Decimal:
		if f.Precision > coltype.Digits128 {
			return &arrow.Decimal256Type{Precision: int32(f.Precision), Scale: int32(f.Scale)}
		}
		return &arrow.Decimal128Type{Precision: int32(f.Precision), Scale: int32(f.Scale)}
	case coltype.Timestamp:
		return &arrow.TimestampType{Unit: arrowTimeUnits[f.Unit], TimeZone: f.Zone}
	case coltype.Duration:
		return &arrow.DurationType{Unit: arrowTimeUnits[f.Unit]}
	case coltype.Date:
		if f.Unit == time.Millisecond {
			return arrow.FixedWidthTypes.Date64
		}
		return arrow.FixedWidthTypes.Date32
	case coltype.Time:
		if f.Unit >= time.Millisecond {
			return &arrow.Time32Type{Unit: arrowTimeUnits[f.Unit]}
		}
		return &arrow.Time64Type{Unit: arrowTimeUnits[f.Unit]}
	case coltype.List:
		if f.Size > 0 {
			return arrow.FixedSizeListOfField(int32(f.Size), arrowField(f.Of[0], "item"))
		}
		return arrow.ListOfField(arrowField(f.Of[0], "item"))
	case coltype.Map:
		key, item := arrowField(f.Of[0], ""), arrowField(f.Of[1], "")
		return arrow.MapOfWithMetadata(key.Type, key.Metadata, item.Type, item.Metadata)
	case coltype.Struct:
		fields := make([]arrow.Field, len(f.Of))
		for i, field := range f.Of {
			fields[i] = arrowField(field, field.Name)
		}
		return arrow.StructOf(fields...)
	}
	return arrow.Null
}

// needsFeature reports whether f needs Hugging Face feature metadata in addition to its Arrow type, as images and
// class labels do.
func needsFeature(f coltype.Field) bool {
	return f.Feature != "" || f.Kind == coltype.Image || slices.ContainsFunc(f.Of, needsFeature)
}

// huggingFaceFeature returns the Hugging Face datasets feature that describes f, ready for JSON encoding. The result
// is compatible with datasets 2.0 and later, except for the newer Json feature.
func huggingFaceFeature(f coltype.Field) any {
	switch {
	case f.Feature != "":
		return json.RawMessage(f.Feature)
	case f.Kind == coltype.Image:
		return map[string]string{"_type": "Image"}
	case f.Kind == coltype.JSON || f.Kind == coltype.Tagged:
		return map[string]string{"_type": "Json"}
	// datasets would read a Sequence of structs as a struct of lists
	case f.Kind == coltype.List && f.Size > 0 && f.Of[0].Kind != coltype.Struct:
		return map[string]any{"_type": "Sequence", "feature": huggingFaceFeature(f.Of[0]), "length": f.Size}
	case f.Kind == coltype.List:
		return []any{huggingFaceFeature(f.Of[0])}
	case f.Kind == coltype.Struct:
		return fieldFeatures(f.Of)
	}
	return map[string]string{"_type": "Value", "dtype": huggingFaceDtype(arrowType(f))}
}

// fieldFeatures marshals struct fields as a JSON object of Hugging Face features, preserving their order.
type fieldFeatures []coltype.Field

// MarshalJSON implements json.Marshaler.
func (fields fieldFeatures) MarshalJSON() ([]byte, error) {
	text := []byte{'{'}
	for i, f := range fields {
		member, err := stablejson.Marshal(map[string]any{f.Name: huggingFaceFeature(f)})
		if err != nil {
			return nil, err
		}
		if i > 0 {
			text = append(text, ',')
		}
		text = append(text, member[1:len(member)-1]...)
	}
	return append(text, '}'), nil
}

// huggingFaceDtype returns the dtype name that Hugging Face datasets uses for t. Maps and fixed-size binary have no
// dtype and are reported as "binary"; the library then derives their features from the Arrow type.
func huggingFaceDtype(t arrow.DataType) string {
	switch t := t.(type) {
	case *arrow.StringType:
		return "string"
	case *arrow.FixedSizeBinaryType, *arrow.MapType:
		return "binary"
	case arrow.DecimalType:
		return fmt.Sprintf("decimal%d(%d, %d)", 8*t.Layout().Buffers[1].ByteWidth, t.GetPrecision(), t.GetScale())
	}
	return t.String()
}
