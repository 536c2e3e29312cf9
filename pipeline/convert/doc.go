// Package convert writes any table that shards.Open reads to Arrow shards with checksums. Programs
// need only [Write] and its [Options]. It can shuffle the rows, split them into training and test
// data, and share the work between processes.
//
// The output is a directory, or a prefix in object storage. Readers see it only when it is complete.
// To share the work, run Write in several processes with the same Options.Parts, and give each its own
// Options.Part. They need no coordinator. If one fails, run that part again.
package convert

// # How it works
//
// Which rows a shard has depends only on the table and the options. So every process can compute the
// whole layout, and two attempts at a part write the same shards.
//
// splitRows (split.go) assigns the rows to the splits, in their final order. conversion.chooseLayout
// (measure.go) reads up to 256 rows to turn Options.Size into a number of rows per shard. The shards of all
// splits are then numbered, and each part takes an equal range of them (plan.go). Take 1,000 rows, a test split of
// 0.1, shards of 300 rows and 2 parts. The test split has one shard and train has three. Part 0 writes the
// test shard and the first train shard, and part 1 the other two.
//
// conversion.run (conversion.go) copies the rows with package internal/storage/write/typed, as Python's write does, so
// that times, decimals and nested values keep their Arrow types. It leaves the rest to package internal/storage/write/output,
// which records finished work, and publishes the output when the last part is done.
//
// Parts that read different data must not be joined, since the result would be wrong without an error.
// So the first part stores an identity (identity.go), with the options and hashes of the files and of the
// layout. Each later part computes its own, and is rejected if they differ. For local files, the hash
// covers their contents (package filesum), since copies on several machines have different modification
// times.
