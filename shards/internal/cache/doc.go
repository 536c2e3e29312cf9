// Package cache decodes a data set into Arrow files on the local disk, once for all processes of a
// machine, and opens these as a table. It serves all data but local Arrow files that can be mapped as
// they are.
//
// The package knows what an entry of the cache contains. Package decode writes its chunks, package
// residency decides which of them stay on disk, and package internal/files/cachedir has the directory, the
// locks and the budget, and does the evicting.
//
// # Opening
//
// [Open] hashes the files and the options into the name of an entry (newDataset in dataset.go, which
// also shows the entry's files). So changed data gets a new entry, and an entry never has to be
// invalidated. If the entry has its about.json, that tells all about the table. Otherwise one process
// scans the data set, while the others wait (load.go, scan.go):
//
//  1. It asks the format for the parts, such as files or row groups (list.go).
//  2. It joins small neighboring parts into chunks (join.go).
//  3. It reads the chunks whose rows or columns only reading tells, as in CSV, and keeps their decoded
//     rows if there is room (count.go).
//  4. It merges the types of the columns, fixes the boundaries of the shards, and writes about.json.
//
// Shards are what orders see, and saved positions depend on their boundaries. So these follow from the
// data alone. Chunks may differ from them, to reuse earlier work. An index has the result of a scan,
// and replaces it (indexed.go). Package indexing writes one, from the scans that [Survey] runs for it.
//
// A scan logs what it learns about each file. After a kill it goes on from that log, and a new entry
// takes the notes and the unchanged chunks of related entries (related.go). For example, if one file is
// added to 100 CSV files, Open makes a new entry, links the 100 decoded chunks into it, and reads only
// the new file. Irregular JSON is read once more, to plan its columns (plan.go).
//
// # Reading
//
// Flat token files of this machine are mapped in place (inplace.go). bucket.go has the exceptions for bucket mounts.
//
// Other local data of up to [Small] bytes is decoded at once. Remote or indexed data is usually decoded on
// demand however small it is, since a rank may need only its share (dataset.eager). If all chunks are
// there, and take a small share of the budget, Open returns them as one mapped table that is never
// evicted. Otherwise it returns a [Lazy] table, which loads chunks as steps need them (reader.go).
//
// Residency loads a chunk through store.Load (store.go). That checks the chunk's seal, or decodes the
// chunk under a lock if it is missing or damaged, so that ranks share the work. It then maps the chunk,
// and pins it against eviction by other processes until the mapping is closed. A chunk that is decoded
// again must have the rows and columns that the scan found. Anything else is an error, since rows would
// get other numbers.
package cache
