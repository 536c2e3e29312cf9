// Package ipcfile reads Arrow IPC files and streams, and writes Arrow IPC files.
//
// The Arrow library's reader copies the data and trusts its input: for example, a self-referential schema overflows
// the stack. [File] instead locates values in a memory-mapped file without copying them, and validates every offset
// and count. Malformed input results in an error.
//
// A "batch" is a training batch (package batch), as opposed to an Arrow "record batch". A column is "ragged" if its
// rows vary in length, and the elements of those rows are called "items".
//
// # Locating the values of a column
//
// A file contains a schema and record batches. Each record batch consists of metadata and a body. The metadata holds
// two flat lists: one node per array, with the array's length and null count, and the position of each buffer in the
// body. Neither list contains column names. Both are in schema order, with each field before its children, and a
// field's type determines its number of buffers.
//
// For example, with an int64 column "label" and a list<int32> column "tokens":
//
//	array            node  buffers
//	label            0     0 validity, 1 values
//	tokens           1     2 validity, 3 offsets
//	items of tokens  2     4 validity, 5 values
//
// [Open] (file.go) locates the record batches and reads the schema. For each [Column], it counts the preceding nodes
// and buffers (schema.go). [File.Values] (record.go) then descends through the column's nested types in one record
// batch, and returns [Values] that point into the mapping: buffers 3 and 5 in the case of "tokens". A row's offsets
// are not validated until [Values.Row] reads them, so that opening a large file touches few pages. Booleans and nulls
// are represented differently in a batch, and are converted as they are copied (convert.go).
//
// If another process truncates a mapped file, reading the removed pages causes a memory fault. The mapping is
// therefore read inside [Guard], which converts the fault to an error. The remainder of the last page reads as zeros
// instead of faulting, which [File.Intact] detects.
//
// # Columns in the cache
//
// Cache files are valid Arrow files, but may contain three special kinds of columns:
//
//   - Packed columns are small columns that are interleaved row by row, so that a random row takes a single read
//     (packed.go). This is unrelated to document packing.
//   - A reference column stores only byte ranges within another file, called the original (refs.go).
//   - A nested column may be kept whole, in the encoding of package value, instead of being flattened (whole.go).
package ipcfile
