// Package cache decodes a dataset into Arrow files on the local disk, once for all processes on a machine, and opens
// those files as a table. It handles all data except local Arrow files that can be memory-mapped directly.
//
// This package defines the contents of a cache entry. Package decode writes the chunks, and package residency decides
// which of them stay on disk. Package internal/files/cachedir manages the cache directory, its locks and its size
// limit, and performs evictions.
//
// # Terms
//
//   - A cache entry is the directory for one dataset, read with one set of options.
//   - A file group is a set of source files that must be opened together. Most groups are a single file.
//   - A part is a section of a file group that is read sequentially, such as a Parquet row group.
//   - A chunk is a run of parts that are decoded, stored and evicted together.
//   - A scan determines a dataset's schema and row counts, and records its results in the scan log.
//   - A plan (format.Plan) specifies how to turn JSON with inconsistent types into columns.
//   - Whole values are nested values that are not flattened into separate columns.
//   - A column's fault is an error that is reported only if the column is read.
//
// # Opening
//
// [Open] derives the name of the entry from a hash of the file listing and the options (see dataset.go, which also
// shows the entry's layout). Changed data therefore gets a new entry, and entries never need to be invalidated. If
// the entry's about.json exists, it fully describes the table. Otherwise one process scans the dataset while the
// others wait (load.go, scan.go):
//
//  1. It asks the format for the parts (list.go).
//  2. It joins small adjacent parts into chunks (join.go, smallchunks.go).
//  3. It reads the chunks whose row count or schema is not stored in the files, as with CSV, and caches their decoded
//     rows if there is enough disk space (count.go).
//  4. It merges the column types, sets the shard boundaries, and writes about.json.
//
// Sampling orders operate on shards, and saved states depend on the shard boundaries, so those boundaries are
// determined by the data alone. Chunk boundaries may differ from them, in order to reuse earlier work. An index
// stores the result of a scan, and makes scanning unnecessary (indexed.go). Package indexing builds an index by
// calling [ScanForIndex].
//
// An interrupted scan resumes from the scan log. A new entry also reuses the log records and the unchanged chunks of
// related entries (related.go). For example, if one file is added to 100 CSV files, Open creates a new entry,
// hard-links the 100 decoded chunks into it, and reads only the new file. Irregular JSON is read one extra time, to
// build its plan (plan.go).
//
// # Reading
//
// Local flat token files are mapped in place (inplace.go). See bucket.go for the exceptions on bucket mounts.
//
// Other local data of up to [MaxEagerBytes] is decoded when it is opened. Remote or indexed data is usually decoded
// on demand regardless of its size, because a rank may need only a fraction of it (dataset.shouldDecodeEagerly). If
// all chunks are cached and use a small fraction of the cache size limit, Open returns them as one mapped table that
// is never evicted. Otherwise it returns a [Lazy] table, which loads chunks as steps need them (reader.go).
//
// Package residency loads a chunk by calling store.Load (store.go), which verifies the chunk's checksums, unless its
// files were verified since the last reboot and are unchanged. A missing or corrupt chunk is decoded under a lock, so
// that ranks share the work. Load then maps the chunk. Other processes cannot evict it from the start of Load until
// the mapping is closed. A chunk that is decoded again must have the row count and schema that the scan found. A
// difference is an error, because it would renumber the rows.
package cache
