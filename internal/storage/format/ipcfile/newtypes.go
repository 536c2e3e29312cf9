package ipcfile

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// WithOldTypes rewrites a schema message to use only types that Arrow v15 supports. Polars' int128 becomes a decimal.
// Other new types become fixed-size binary of the same width, and their names are returned in unsupported, keyed by
// top-level field index. The message must have been validated by ReadSchema.
func WithOldTypes(message []byte) (old []byte, unsupported map[int]string, err error) {
	order, unsupported := binary.LittleEndian, map[int]string{}
	err = Guard(func() error {
		meta, err := messageMetadata(message)
		if err != nil {
			return err
		}
		old = slices.Clone(meta)
		// replace changes the type of field. It appends a vtable and a type table whose only parameter is number.
		replace := func(field table, kind byte, number int32) {
			at := int(field.Pos) + int(field.Offset(slotType))
			old[int(field.Pos)+int(field.Offset(slotTypeID))] = kind
			order.PutUint32(old[at:], uint32(len(old)+8-at))
			old = order.AppendUint32(append(old, 6, 0, 8, 0, 4, 0, 0, 0, 8, 0, 0, 0), uint32(number))
		}
		var visit func(field table, top int)
		visit = func(field table, top int) {
			switch kind, typ := field.byte(slotTypeID), field.table(slotType); {
			case kind == typeInt && typ.int32(4) == 128 && typ.byte(6) != 0:
				replace(field, typeDecimal, 38)
			case kind == typeInt && typ.int32(4) == 128:
				unsupported[top] = "uint128"
				replace(field, typeFixedSizeBinary, 16)
			case kind == typeDecimal && (typ.int32(8) == 32 || typ.int32(8) == 64):
				unsupported[top] = fmt.Sprint("decimal", typ.int32(8))
				replace(field, typeFixedSizeBinary, typ.int32(8)/8)
			}
			n, child := field.tables(slotChildren)
			for i := range n {
				visit(child(i), top)
			}
		}
		n, field := rootTable(meta).table(8).tables(6)
		for i := range n {
			visit(field(i), i)
		}
		changed := len(old) > len(meta)
		old = append(order.AppendUint32([]byte(marker), uint32(len(old))), old...)
		if changed {
			_, err = ReadSchema(old, nil) // in a malformed message, tables may overlap
		}
		return err
	})
	return old, unsupported, err
}
