package view

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// warnIfSplitWastesDownloads suggests splitting s by shard rather than by row if reading subset would download multiple
// shards and more than five times as many rows as it uses. It does nothing for local or small datasets.
func (s *Set) warnIfSplitWastesDownloads(subset *Set) {
	if _, err := s.Units(); err != nil {
		return // s cannot be split by shard, so the advice would not help
	}
	// sizes.Units has the number of rows in each shard. subset lists the same shards as s, but counts only its own
	// rows.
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
	if remoteBytes == 0 || remoteBytes <= s.downloadWarningThreshold() {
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

// downloadWarningThreshold returns the dataset size, in bytes, below which wasteful downloads do not merit a warning:
// 256 MiB or the cache size, whichever is smaller.
func (s *Set) downloadWarningThreshold() int64 {
	const defaultBytes = 256 << 20
	cacheBytes, _ := cachedir.Limit(s.tables()[0].opts.CacheSize) // opening the table has validated the option
	if hasLimit := cacheBytes > 0; hasLimit {
		return min(defaultBytes, cacheBytes)
	}
	return defaultBytes
}
