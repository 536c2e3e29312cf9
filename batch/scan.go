package batch

import (
	"errors"
	"reflect"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// Scan decodes the rows of a batch into structs. T is a struct or a pointer to one. A struct type that was
// used to write a file with encoding/json, parquet-go or gocsv can also be used to read it.
//
// The result has one element per entry of b.Samples; use rows[:b.Rows()] to exclude padding. The
// elements are copies, so they stay valid after the batch is released.
//
// Each field is matched to a column by the name in its json, parquet or csv tag, or else by the field name.
// The tag of the file's format takes precedence, and matching is case-insensitive. Fields of an embedded
// struct are treated as fields of T. Scan ignores unexported fields, fields tagged `json:"-"` (in any file
// format), and columns without a field. A field may be:
//
//   - a number or a bool. The value must be exactly representable, except that a float64 is rounded to a
//     float32, and that a float field rounds any number from JSON or CSV, as strconv.ParseFloat does.
//     An integer with a tag such as `parquet:"price,decimal(2:18)"` receives the unscaled value
//     of a decimal, up to 15 digits.
//   - a string or a []byte, for text. If a CSV column contains only numbers or null markers such as NA,
//     set its type to "string" in shards.Options.Types.
//   - a time.Time or a time.Duration. Times without a zone are in UTC. A Duration reads plain integers in
//     JSON, Parquet and CSV files as nanoseconds.
//   - a slice or an array, for a list or a tensor. An image can be read into [][]uint8, [28][28]uint8 or
//     a flat []uint8. An empty list becomes an empty slice, not nil.
//   - a struct, a slice of structs or a map. These also read nested columns such as "author.name".
//   - a type with unmarshaling methods: see below.
//   - a sql.Scanner. Its Scan method is called for values that cannot be stored in any of the ways above.
//   - any other type that encoding/json can decode. A number in an interface is a json.Number.
//   - a pointer to one of these.
//
// If a column is missing or has an incompatible type, Scan returns an error that names the field.
// If a single value cannot be stored, that error is a *[SampleError].
//
// # Types with unmarshaling methods
//
// Scan decodes a value as the library for its file format does. It uses the first entry that the type supports:
//
//	format          library        order
//	JSON            encoding/json  UnmarshalJSON, UnmarshalText (for strings), copy
//	CSV             gocsv          UnmarshalCSV, UnmarshalText, copy
//	Parquet, Arrow  parquet-go     copy
//	unknown                        text: UnmarshalText, UnmarshalJSON, copy
//	                               other values: UnmarshalJSON, copy
//
// "Copy" means setting the value as if its type had no methods. If that is impossible, for example because
// the column is text and the type is an integer, Scan uses the order for an unknown format. UnmarshalJSON
// is also called on T itself, but only for JSON. If a method fails or cannot be called, the error names the field.
//
// Data that does not come directly from a file in one of these formats is treated as follows:
//
//   - Shards record the format of the files they were converted from. Arrow files that are named like
//     shards, such as part-00000.arrow, count as shards.
//   - A Transform keeps the format of its input, unless it uses FromStructs.
//   - NumPy and IDX files count as Arrow.
//   - The format is unknown for all other file types, batches built by user code, rows produced by
//     Python code, and shards written by v0.6.0 or earlier.
//   - If a dataset mixes formats, each row has the format of its source in [Batch.Sources]. If the source is
//     unknown or mixes formats itself, Scan decodes the row once per format. At least one must succeed,
//     and all that succeed must produce the same result.
//
// A batch no longer contains the file's original text. A method therefore receives a number as its column
// stores it, and an object rebuilt from its columns. This loses:
//
//   - Digits beyond the precision of a float64. 1.123456789012345678 arrives as 1.1234567890123457.
//   - Spelling. 2.50 arrives as 2.5, and TRUE as true. In a numeric CSV column, NA arrives as an empty cell.
//     To keep a CSV column as text, set its type to "string" in Options.Types.
//   - The order of keys.
//   - Empty objects, which have no columns and count as absent. Reading such a file gives a warning.
//   - The difference between null and absent. A rebuilt object omits its null keys. If the whole value is null
//     or absent, Scan calls UnmarshalJSON("null"), unless the field can be nil or has omitempty.
//
// # Nulls
//
// To read files that contain nulls, set shards.Options.Nulls. The effect of a null depends on the field:
//
//   - A pointer or an interface is nil, even if a fill value is configured.
//   - A slice, a map, a field with omitempty or omitzero, or a string read from CSV receives the value of
//     Options.Fill or FillText, or else stays zero.
//   - A struct that implements sql.Scanner receives Scan(nil).
//   - A type such as Optional[T] receives UnmarshalJSON("null"), provided that its MarshalJSON then returns null.
//   - For any other field, a null is an error. This includes fields with parquet-go's "optional" option;
//     add `json:",omitempty"` to those.
//
// A struct is null if all its columns are null. A column without any values is compatible with every type.
//
// A JSON key that is null or absent in every row gets no column, so Scan treats a missing column as null.
// A misspelled field name also looks like a missing column. It goes undetected if the field has omitempty,
// or is a nullable field of a nested struct. In a stream or with Options.Columns, a missing column is an error.
//
// # Differences from the struct that was written
//
//   - A []byte receives the raw bytes of a text column. Base64 written by encoding/json is not decoded.
//   - The keys of JSON objects become columns. As a result, a map loses its nil values, and an empty map or
//     a pointer to a struct without values may become nil.
//   - A dot in a JSON key starts a nested object. This affects maps of maps, maps of interfaces, and
//     objects rebuilt for UnmarshalJSON.
//   - For shards and mixed formats, the json tag takes precedence and its "string" option has no effect.
//     An empty CSV cell is then an ordinary null, even for a string field.
//   - A Parquet file may not distinguish a nil slice or map from an empty one.
//   - An empty CSV cell makes a pointer nil, even without omitempty.
//   - A CSV row whose cells are all empty is skipped, unless Options.CSV has "skip_blank_lines": "false".
func Scan[T any](b *Batch) ([]T, error) {
	rows, err := scanRows(b, reflect.TypeFor[[]T]())
	if err != nil {
		return nil, err
	}
	return rows.Interface().([]T), nil
}

// scanRows decodes the rows of b into a new slice of type sliceType, whose elements are structs or struct pointers. It
// is the non-generic implementation of Scan.
func scanRows(b *Batch, sliceType reflect.Type) (rows reflect.Value, err error) {
	info, err := structInfoForScan(indirect(sliceType.Elem())) // describes the row struct and its fields
	if err != nil {
		return rows, err
	}
	if b == nil || (b.Slab == nil && b.Layout.Size() > 0) {
		return rows, errors.New("batch: cannot scan a batch that is nil, released, or in device memory; " +
			"call Scan inside the loop body, before the batch is copied to a device")
	}

	// Types with unmarshal methods are decoded differently for each file format, so they need one rowScanner per
	// format.
	var rowScanners []*rowScanner
	formats := []traits.Format{traits.Unknown}
	if info.hasUnmarshaler {
		formats = sourceFormats(b)
	}
	for _, format := range formats {
		rs, err := info.getRowScanner(b, format)
		if err != nil {
			return rows, err
		}
		defer info.rowScanners.Put(rs) // cache it for later batches
		if err := rs.bindColumns(); err != nil {
			return rows, err
		}
		rowScanners = append(rowScanners, rs)
	}
	rows = reflect.MakeSlice(sliceType, b.Layout.Rows(), b.Layout.Rows())
	return rows, decodeRows(rows, rowScanners)
}

// decodeRows decodes each row of a batch into the corresponding element of the slice rows. rowScanners contains one
// scanner, already bound to the batch, for each file format that the rows may have come from.
func decodeRows(rows reflect.Value, rowScanners []*rowScanner) (err error) {
	scannersFor := newScannerSelector(rowScanners)
	isPointer := rows.Type().Elem().Kind() == reflect.Pointer
	for row := range rows.Len() {
		dst := rows.Index(row)
		if isPointer {
			dst = allocElem(dst)
		}
		if candidates := scannersFor(row); len(candidates) == 1 {
			err = candidates[0].root.scan(dst, row)
		} else {
			err = scanAmbiguousRow(candidates, dst, row) // tries every format, and checks that the results agree
		}
		if err != nil {
			return err
		}
	}
	return nil
}
