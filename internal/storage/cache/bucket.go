package cache

import (
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// A bucket mount (an object store mounted as a file system) fetches many megabytes for every random read. If the
// whole dataset fits in the cache, three measures keep each file from being fetched repeatedly:
//
//   - Small row groups or slices of a file are decoded together (shouldJoinParts).
//   - On mounts with disk.Mount.Copy set, token files are decoded instead of memory-mapped (openInPlace).
//   - On the same mounts, Arrow and tar files are mapped from local copies (package filecopy).
//
// None of these measures changes the rows or the shards, so saved states are valid on any mount.

// maxBucketChunkBytes limits the total size of the parts of one file that are decoded together on a bucket mount. It
// is a multiple of the mount's readahead, because the mount reads past the end of every chunk.
const maxBucketChunkBytes = 4 * source.BucketReadAhead

// shouldJoinParts reports whether consecutive parts of a file should be decoded as one chunk, which saves downloads
// on a bucket mount. numParts and decodedBytes are totals for the dataset, which must fit in the cache.
func (d *dataset) shouldJoinParts(numParts int, decodedBytes int64) bool {
	hasMultipartFiles := !d.meta.Groups.All && numParts > d.meta.Groups.Len(d.numFiles())
	if !hasMultipartFiles || d.opts.indexScan != nil {
		return false
	}
	if !source.MountOf(d.ctx, d.groupName(0)).Bucket {
		return false
	}
	account, err := cachedir.OpenAccount(d.dir, d.opts.Size) // the answer affects only speed
	if err != nil {
		return false
	}
	defer account.Close()
	return account.HasSpaceFor(decodedBytes)
}

// sameFileJoinCount returns how many consecutive parts of one file, starting at index first, fit in
// maxBucketChunkBytes. If no second part fits, it falls back to previousJoinCount.
func (s *scan) sameFileJoinCount(first int) int {
	end, bytes := first+1, s.parts[first].Bytes
	for ; end < len(s.parts) && s.parts[end].addr.Group == s.parts[first].addr.Group && bytes+s.parts[end].Bytes <= maxBucketChunkBytes; end++ {
		bytes += s.parts[end].Bytes
	}
	if end == first+1 {
		return s.previousJoinCount(first)
	}
	return end - first
}
