// Package decode converts source data into chunks, and infers column types that can represent all of the data. A
// chunk is a directory of Arrow files in the cache. It is decoded from one or more parts, which are sequentially read
// sections of the source, such as Parquet row groups. A part delivers its rows in blocks. Locking and the cache size
// limit are left to the caller, package cache.
//
// [Parts] combines the parts of a chunk into a single part. [Decoder.Run] reads that part's blocks, converts each to
// the chunk's types, and passes it to a mapped.Writer. Along with the rows, it stores the types, the format's
// warnings, a key and checksums (files.go). Everything is written to a temporary directory, which is then renamed
// atomically. A chunk is therefore either complete or absent, and if two processes write it, the first one wins.
// Without an output directory, Run only counts the rows.
//
// Formats such as CSV and JSON infer their types from the rows, so a later block may not fit the types already
// written. If column x has integers in the first 50,000 rows and then 0.5, Run widens x to float64 with [Merge],
// discards its output, and reads the part again. The second time this happens, it first infers the types from all
// rows ([InferSchema]), to avoid restarting once per column. Package cache merges the types of all chunks in the same
// way.
//
// Incompatible types in one column do not fail the chunk. Instead, the column's values become nulls and the column
// gets a fault: an error that is reported only by a table that reads the column.
package decode
