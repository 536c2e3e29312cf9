// Package parquet reads Apache Parquet. It decodes the pages to Arrow arrays, and package arrow
// turns those into columns.
//
// Opening reads the footer of each file (footer.go), and makes a part of each row group. Reading a part
// asks only for the byte ranges of the columns in format.Wanted (file.pagesOf), and decodes them about
// 1 MiB at a time (file.go, pages.go, rows.go).
//
// # From pages to rows
//
// A schema is a tree of fields (node, in schema.go), and Parquet stores only its leaves (leaf, in
// types.go). Each leaf has its own pages in a row group. Lists and nulls aren't stored as such. Instead,
// each item has two small numbers, its levels. The repetition level is 0 if the item begins a row, and
// otherwise says which list it continues. The definition level counts how many of the optional or
// repeated fields on its path are present. Only an item with the highest definition level has a value.
//
// Take an optional list of optional integers, with the rows [7, null], null, [] and [9]:
//
//	item        7  null  null list  empty list  9
//	repetition  0  1     0          0           0
//	definition  3  2     0          1           3
//	values      7                               9
//
// A columnReader (rows.go) takes the levels and values of some rows from the pages of one leaf. A row
// may continue on the next page, so it reads up to the next repetition level of 0. node.array then makes
// Arrow's offsets and validity bitmaps from the levels: here the offsets 0, 2, 2, 2, 3.
//
// The next rows are decoded on another core while the caller uses the last ones (ahead.go). So a
// columnReader has two sets of buffers, and uses them in turn.
//
// Sizes that a page claims are checked before memory is allocated for them. Other malformed input may
// index out of range, and ipcfile.Guard turns that panic into an error.
package parquet
