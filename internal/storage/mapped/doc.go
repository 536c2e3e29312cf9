// Package mapped reads rows from memory-mapped Arrow files, and writes those files. Every table is read through this
// package: local Arrow files directly, and all other data after package cache has decoded it.
//
// # Terms
//
//   - A ragged column has rows of variable length.
//   - A matrix is a batch column that concatenates several stored columns, called its members.
//   - Packed columns are small columns that are stored interleaved, row by row. This is unrelated to document
//     packing.
//   - A run is a sequence of requested samples that are consecutive rows of one record batch.
//   - A manifest is the index.json file that lists the shard files in a directory.
//   - A bucket mount is an object store bucket that is mounted as a file system.
//
// # Reading
//
// [Open] maps the files and uses package ipcfile to locate each column in each record batch. It does not copy any
// rows. [Table.Read] (read.go) then finds the record batch for each sample, computes the batch layout, allocates one
// slab, and copies the values from the mapping into the slab. This is the only time that a row is copied.
//
// For example, suppose that each record batch has 1,000 rows and a step requests samples 2500, 2501 and 7. These form
// two runs: rows 500 and 501 of the third record batch, and row 7 of the first. A fixed-size column takes one copy
// per run. For a ragged column, Read first adds up the row lengths to size the slab.
//
// Shuffled reads are dominated by CPU cache misses, one per column per row. Read therefore prefetches upcoming runs,
// and cache files store small columns packed. gather.go copies packed rows into batch columns, following a plan
// computed in moves.go. User-provided files are not packed, so after enough random reads a row-major copy of them is
// created in the cache (rowcopy.go, tuner.go).
//
// A mapped file may be truncated while it is being read. Read converts the resulting memory fault to an error that
// identifies the file and the row. A file that is rewritten in place causes the same error (watch.go).
//
// Pages that are not in memory are prefetched in parallel before rows are copied (announce.go). Files on a bucket
// mount may first be copied to local disk (bucket.go). If a mount reconnects, its files are remapped (ipcfile.Retry).
//
// # Many files
//
// A [Sparse] table reads across several subtables, which do not all have to be open. Package residency creates one
// subtable per chunk, and keeps the subtables that a step needs open while the step is read.
//
// The operating system limits the number of memory mappings per process. A table with too many files maps them on
// demand, and unmaps them when it exceeds its share of the limit (limit.go).
//
// # Columns that need decoding
//
// Shard files written by shardfeed may contain columns that cannot be read in place, such as decimals and lists of
// strings. With Files.Partial, a table leaves those columns to another Reader, and [Joined] combines both sets of
// columns into one batch (joined.go). The mapped columns are still copied only once.
//
// # Writing
//
// A [Writer] writes shard files and their manifest to a temporary directory, which Close renames. The Writer chooses
// the shard boundaries. Saved states depend on those boundaries, so the rules for choosing them must not change.
package mapped
