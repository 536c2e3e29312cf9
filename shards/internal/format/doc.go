// Package format is the contract between file formats and the rest of shards. A format only has to read
// rows from first to last. Random access, caching, budgets and remote storage are the work of other
// packages.
//
// The contract has three levels:
//
//   - A [Format] recognizes its files, and opens a [Set] of them as parts.
//   - A [Part] is a run of rows that can be read alone, such as a file or a Parquet row group. It tells
//     its number of rows and its columns if it knows them without reading.
//   - Part.Read hands the rows over in blocks. A block is a slice of [Column] values with the same
//     number of rows, and has about [BlockBytes].
//
// For example, two Parquet files with three row groups each are six parts. Their footers tell the rows
// and columns, so a table opens at once, and decodes a part when a step needs it. Two CSV files are two
// parts whose Rows are -1, so package cache must read both to count them.
//
// A part may be read more than once, at the same time as others, and in another process. It must give
// the same rows each time, since evicted chunks are decoded again. If a change makes the same files
// give other rows, increase Format.Version. The type of a column may differ between blocks: [Merge]
// finds the type that holds both, and package decode converts them. [Groups] say which files can be
// opened without the others, so that a machine touches only its share.
//
// Tables and streams use the same parts. The cache writes their blocks into Arrow files, and a stream
// uses them at once: see Mode.Streamed.
//
// [File], [Rows] and [EachFile] do the work that most formats share. Each format has a package below
// this one, and a line in package all. This package imports none of them. Package formattest checks the
// contract. See docs/development/adding-a-format.md.
package format
