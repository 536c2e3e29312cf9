package view

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// warnOfDownloads warns if one side of a split by rows downloads more than five times the data that it uses,
// from at least two shards. It ignores small datasets that fit in the cache.
func (s *Set) warnOfDownloads(side *Set) {
	if _, err := s.Units(); err != nil {
		return // splitting by shard is impossible, so there is nothing to advise
	}
	downloadedRows, downloadedShards := 0, 0
	for shard, usedRows := range side.sizes.Units {
		if usedRows > 0 { // the whole shard is downloaded
			downloadedRows += s.sizes.Units[shard]
			downloadedShards++
		}
	}
	if downloadedRows <= 5*side.n || downloadedShards < 2 {
		return
	}
	remoteBytes := s.remoteBytes()
	if remoteBytes == 0 || remoteBytes <= s.smallDatasetBytes() {
		return
	}
	usedPercent := float64(100*side.n) / float64(s.n)
	downloadedPercent := float64(100*downloadedRows) / float64(s.n)
	s.warn(fmt.Sprintf(`%s: the smaller split contains %.2g%% of the %s, `+
		`but reading it downloads %.0f%% of the dataset (total size: about %s); `+
		`hold out whole shards with by="shard" (SplitShards in Go)`,
		s.name, usedPercent, s.sampleKind(), downloadedPercent, disk.FormatSize(remoteBytes)))
}

// remoteBytes returns the total size of the set's remote tables.
func (s *Set) remoteBytes() (total int64) {
	for _, t := range s.Tables() {
		if t.Remote() {
			total += t.Bytes()
		}
	}
	return total
}

// smallDatasetBytes returns the size up to which a download is not worth a warning: 256 MiB, or the size of the cache
// if that is smaller.
func (s *Set) smallDatasetBytes() int64 {
	const defaultBytes = 256 << 20
	cacheBytes, _ := cachedir.Limit(s.tables()[0].opts.CacheSize) // opening the table has validated the option
	if cacheBytes > 0 {
		return min(defaultBytes, cacheBytes)
	}
	return defaultBytes
}
