package view

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// warnIfSplitWastesDownloads advises splitting s by shard, if one side of its split by rows is wasteful. A side is wasteful if it
// downloads more than five times the rows that it uses, from at least two shards. Only the smaller side can be. Local
// and small datasets get no warning.
func (s *Set) warnIfSplitWastesDownloads(subset *Set) {
	if _, err := s.Units(); err != nil {
		return // s cannot be split by shard, so the advice would not help
	}
	// sizes.Units has the number of rows in each shard. side lists the same shards as s, but counts only its own rows.
	downloadedRows, downloadedShards := 0, 0
	for shard, usedRows := range subset.sizes.Units {
		if usedRows > 0 { // the whole shard is downloaded
			downloadedRows += s.sizes.Units[shard]
			downloadedShards++
		}
	}
	isWasteful := downloadedRows > 5*subset.numSamples && downloadedShards >= 2
	if !isWasteful {
		return
	}
	remoteBytes := s.remoteBytes()
	if remoteBytes == 0 || remoteBytes <= s.smallDatasetBytes() {
		return
	}
	usedPercent := float64(100*subset.numSamples) / float64(s.numSamples)
	downloadedPercent := float64(100*downloadedRows) / float64(s.numSamples)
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
	if hasLimit := cacheBytes > 0; hasLimit {
		return min(defaultBytes, cacheBytes)
	}
	return defaultBytes
}
