// Package format defines the contract between file formats and the rest of package shards. A format only has to read
// rows sequentially. Other packages provide random access, caching, size limits and remote storage.
//
// The contract has three levels:
//
//   - A [Format] recognizes its files, and opens a [Set] of them as a list of parts.
//   - A [Part] is a range of rows that can be read independently, such as a file or a Parquet row group. It declares
//     its row count and columns if they are known without reading the rows.
//   - Part.Read delivers the rows in blocks. A block is a slice of [Column] values with the same number of rows,
//     about [BlockBytes] in size.
//
// For example, two Parquet files with three row groups each are six parts. Their footers list the row counts and
// columns, so a table opens immediately, and decodes a part when a step needs it. Two CSV files are two parts whose
// Rows are -1, so package cache must read both to count their rows.
//
// A part may be read more than once, concurrently with other parts, and in another process. It must return the same
// rows each time, because evicted chunks are decoded again. If a code change makes the same files produce different
// rows, increase Format.Version. A column's type may differ between blocks: [Merge] finds a common type, and package
// decode converts the blocks to it. [Groups] describes which files can be opened independently, so that each machine
// accesses only its share.
//
// Tables and streams use the same parts. For a table, the cache writes the blocks to Arrow files. A stream consumes
// them directly: see Mode.Streamed.
//
// Nested columns are normally flattened into one column per field. A column that is kept "whole" retains its nested
// values instead: see Mode.Whole.
//
// [File], [Rows] and [EachFile] implement the work that most formats share. Each format is a subpackage that is
// registered in package all. This package imports none of them. Package formattest checks the contract. See
// docs/development/adding-a-format.md.
package format
