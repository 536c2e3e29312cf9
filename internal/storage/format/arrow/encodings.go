package arrow

import (
	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// encodingsOf reports which values of Arrow type t change their representation when read: decimals, and nested binary
// values, which become base64 in JSON. It returns nil if there are none.
func encodingsOf(t arrow.DataType) traits.Encodings {
	all := traits.Encodings{}
	addEncodings(all, "", t)
	if _, kind := valueType(underlyingType(t)); kind == ipcfile.Bytes || len(all) == 0 {
		return nil
	}
	return all
}

func addEncodings(to traits.Encodings, path string, t arrow.DataType) {
	switch t := underlyingType(t).(type) {
	case arrow.DecimalType:
		to[path] = traits.Decimal
	case arrow.ListLikeType:
		addEncodings(to, path, t.Elem())
	case *arrow.StructType:
		for _, field := range t.Fields() {
			addEncodings(to, path+"."+field.Name, field.Type)
		}
	default:
		if _, kind := valueType(t); kind == ipcfile.Bytes {
			to[path] = traits.Base64
		}
	}
}
