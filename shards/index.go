package shards

import (
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// IndexOptions configure WriteIndex.
type IndexOptions struct {
	// Options specify how to read the data. The index stores the options that determine the rows, such as
	// Split, Tokens and Types. It always covers all columns.
	Options
	// Part and Parts divide the work among processes. For a local index, they must all share its directory.
	// Part ranges from 0 to Parts-1. If Parts is 0, one process does all the work.
	Part, Parts int
	// Lengths lists the list columns whose sequence lengths are measured and stored for packing.
	// Lengths that a Writer has already stored are always kept.
	Lengths []string
}

// WriteIndex writes an index of the dataset at path, so that the dataset can be opened without listing files or
// counting rows. file is a local path or a URL such as s3://bucket/train.index. Pass the index, or a copy of it,
// to [Open] instead of path. Open then does not access a data file until its rows are read, except for token files,
// which it memory-maps in place.
//
// An index contains no rows. If WriteIndex is interrupted, the next call resumes the work. It overwrites an older
// index, but never any other file. With several parts, the last part to finish writes the file, and complete is
// false for the others.
//
// For Parquet, Arrow, NumPy, IDX and token files, WriteIndex reads the headers and footers. For a media directory, it
// reads the listing, captions and metadata. For data with an index.json or a shard list, it reads that list and the
// first shard. Other files are read in full, and so are all local files, to compute their checksums.
//
// An index of remote files refers to their original URLs. An index of local files looks for them at the same relative
// path, then next to the index, and finally, unless the index is remote, at their original path. An index in object
// storage can only refer to files in the same bucket. The index stores the original path, but no password or
// signature. If the URL of a remote index contains these, they are also sent in requests for its data files.
//
// If a file does not match the index, reading fails before any of its rows are returned. Files are compared
// by size and row count, and also as follows:
//
//   - Remote files are compared by ETag or generation, or else by Last-Modified, so a copy requires its own index.
//   - Local files are compared by modification time and, if that differs, by checksum.
//   - Files uploaded after indexing are compared by checksum. Until a whole file has been fetched, only its
//     last 4 KiB are checked.
func WriteIndex(path, file string, opts IndexOptions) (complete bool, err error) {
	return storage.WriteIndex(path, file, mirror.To[storage.IndexOptions](opts))
}
