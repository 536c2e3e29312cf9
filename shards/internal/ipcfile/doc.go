// Package ipcfile reads Arrow IPC files and streams, and writes files.
//
// Arrow's own reader copies the data and trusts the file: a schema that contains
// itself overflows the stack. [File] finds the values in a memory-mapped file,
// without a copy, and checks every offset and count. Malformed input is an error.
//
// # Finding the values of a column
//
// A file has a schema, and record batches. A record batch is metadata and a body, and its metadata
// has two flat lists. There is a node for each array, with its length and its number of nulls, and
// the position in the body of each buffer. Neither list names a column. Both follow the schema, a
// field before its children, and the type of a field says how many buffers it has.
//
// Take the columns label, an int64, and tokens, a list of int32:
//
//	array            node  buffers
//	label            0     0 validity, 1 values
//	tokens           1     2 validity, 3 offsets
//	items of tokens  2     4 validity, 5 values
//
// [Open] (file.go) finds the record batches and reads the schema. For each [Column], it counts the
// nodes and buffers before it (schema.go). [File.Values] (record.go) then walks down the column's
// types in one record batch, and returns [Values] that point into the mapping: for tokens, buffers
// 3 and 5. The offsets of a row are checked when [Values.Row] reads them, so that opening a large
// file touches few of its pages. Booleans and nulls differ from their form in a batch, and are
// converted while they are copied (convert.go).
//
// Another process may truncate a mapped file, and reading the lost pages then faults. So the mapping
// is read within [Guard], which turns the fault into an error. The rest of the last page reads as
// zeros instead, which [File.Intact] notices.
//
// # Columns in the cache
//
// Files of the cache are valid Arrow, but may store a column in three special ways. Small columns
// may lie side by side, so that a random row is one read (packed.go); this has nothing to do with
// packing documents. A column may have only the positions of its bytes in another file (refs.go).
// And a nested column may stay whole, in the encoding of package value (whole.go).
package ipcfile
