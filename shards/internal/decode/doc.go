// Package decode writes the rows of parts into a chunk: a directory of Arrow files in the cache. It
// also finds the types that hold the rows of all parts. Package cache calls it, and has the locks and
// the budget.
//
// [Parts] presents the parts of a chunk as one. [Decoder.Run] reads its blocks, converts each to the
// chunk's types, and passes it to a mapped.Writer. Beside the rows it stores the types, the warnings of
// the format, a key and a seal (files.go). All goes into a temporary directory, which gets its name by
// one rename. So a chunk is complete or absent, and if two processes write it, the first one's stays.
// Without a directory, Run only counts.
//
// Formats such as CSV and JSON learn their types from the rows, so a later block may not fit what is
// already written. If column x has integers in the first 50,000 rows and then 0.5, Run widens x to
// float64 with [Merge], drops its files, and reads the part again. The second time that this happens,
// it first reads all rows for their types ([Survey]), so that it doesn't start again for each column.
// Package cache merges the types of all chunks in the same way.
//
// Types that nothing can hold together don't fail the chunk. The column gets a fault and its rows
// become nulls, and only a table that reads this column reports the error.
package decode
