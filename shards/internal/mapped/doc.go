// Package mapped reads rows from memory-mapped Arrow files, and writes such files. The rows of every
// table come through it: local Arrow files directly, and all other data after package cache has decoded
// it.
//
// # Reading
//
// [Open] maps the files, and has package ipcfile locate each column's values in each
// record batch. It copies no rows. [Table.Read] (read.go) then finds the record batch of each sample,
// computes the layout of the batch, allocates one slab, and copies the values from the mapping into it.
// That is the only copy of a row.
//
// For example, a table has record batches of 1,000 rows, and a step asks for the samples 2500, 2501 and
// 7. These are two runs: rows 500 and 501 of the third record batch, and row 7 of the first. A column
// of fixed size takes one copy for each run. For a ragged column, Read first adds up the lengths of the
// rows, to size the slab.
//
// In a shuffled order, the time goes to cache misses, one for each column of each row. So Read
// prefetches the next runs, and the cache stores narrow columns packed, with the values of a row side
// by side. gather.go copies such rows to columns, by a plan from moves.go. A user's own files aren't
// packed: after enough random reads, they get a row-wise copy in the cache (rowcopy.go, tuner.go).
//
// A mapped file may be truncated while it is read. Read turns the resulting fault into an error that
// names the file and the row. A file that is rewritten in place gives that error too (watch.go).
//
// Rows that aren't in memory are announced to the system first, so that they arrive side by side (announce.go).
// Files on a bucket mount may be copied first (bucket.go). If a mount reconnects, its files are mapped again (ipcfile.Retry).
//
// # Many files
//
// A [Sparse] table reads across subtables, which are tables of which only some are open. Package
// residency makes each chunk a subtable, and keeps those of a step open while it is read.
//
// The system limits the mappings of a process. A table whose files don't fit maps them on demand, and
// unmaps them when it exceeds its share (limit.go).
//
// # Columns that need decoding
//
// Our typed shards may have some columns that can't be read in place, such as decimals and lists of text.
// With Files.Partial, a table leaves these to another Reader, and [Joined] makes one batch of both
// (joined.go). The mapped columns are still copied only once.
//
// # Writing
//
// A [Writer] fills a temporary directory with shards and their index.json, and renames it in Close. It
// decides the shard boundaries. Saved positions depend on those, so its rules must not change.
package mapped
