// Package parquet reads Apache Parquet files. It decodes their pages to Arrow arrays, which package arrow converts to
// columns.
//
// Opening a file reads its footer (footer.go), and creates one part per row group. Reading a part fetches only the
// byte ranges of the columns in format.Wanted (file.openColumnChunks), and decodes them about 1 MiB at a time
// (file.go, pages.go, rows.go). If many files are open, the older ones drop their footers, and parse them again when
// they are read (format.FooterParser).
//
// # From pages to rows
//
// A schema is a tree of fields (node, in schema.go), and Parquet stores only its leaves (leaf, in types.go). The
// pages of one leaf in one row group form a column chunk. Lists and nulls are not stored directly. Instead, each item
// has two small integers, called levels. The repetition level is 0 if the item begins a row, and otherwise identifies
// the list that it continues. The definition level counts how many of the optional or repeated fields on its path are
// present. Only an item with the maximum definition level has a value.
//
// For example, an optional list of optional integers with the rows [7, null], null, [] and [9] is stored as:
//
//	item        7  null  null list  empty list  9
//	repetition  0  1     0          0           0
//	definition  3  2     0          1           3
//	values      7                               9
//
// A columnReader (rows.go) reads the levels and values for a block of rows from one column chunk. A row may continue
// on the next page, so it reads up to the next repetition level of 0. node.buildArray then computes Arrow's offsets
// and validity bitmaps from the levels. In the example, the offsets are 0, 2, 2, 2, 3.
//
// The next block is decoded in another goroutine while the caller uses the current one (ahead.go), so a columnReader
// alternates between two sets of buffers.
//
// The sizes in a page header are validated before memory is allocated. Other malformed input may cause an
// out-of-range panic, which ipcfile.Guard converts to an error.
package parquet
