package engine

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/lanes"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file warns about sampling orders that do not suit the dataset. For streams, see stream_warn.go.

// warnIfInefficientOrder warns if p's sampling order causes redundant downloads or excessive padding.
func (d *openedDataset) warnIfInefficientOrder(p *samplingPlan) {
	d.warnIfExcessivePadding(p)
	order := d.cfg.orderName()
	readsShardByShard := order == "streaming" || order == "interleaved"
	// Some operations scatter neighboring samples over different shards. cause names one, such as "calling weighted".
	if cause := d.set.ScatteredBy(); cause != "" && readsShardByShard {
		d.warnPoorLocality(cause, order)
		return // the advice of warnIfDuplicateDownloads would not help
	}
	d.warnIfDuplicateDownloads(order)
}

// warnIfExcessivePadding warns if batches may need a lot of padding because they mix buckets of short rows with
// buckets of long rows.
func (d *openedDataset) warnIfExcessivePadding(p *samplingPlan) {
	hasBuckets, sortedByLength := d.set.BucketLayout()
	// With buckets, each sample is a whole bucket, so the batch size counts buckets.
	bucketsPerBatch := p.batches.Size
	if hasBuckets && !sortedByLength && bucketsPerBatch > 1 {
		advice := "set Config.BatchSize to 1"
		if d.cfg.GlobalBatch != 0 { // the two options cannot be combined
			advice = "set Config.GlobalBatch to the number of ranks"
		}
		d.cfg.Warn("batches may contain a lot of padding because each one combines several buckets of very different row lengths; " +
			advice + ", and use gradient accumulation in the training loop to keep the effective batch size")
	}
}

// warnPoorLocality warns that the named dataset operation scatters reads across shards, although the sampling order
// is meant to read only a few shards at a time.
func (d *openedDataset) warnPoorLocality(operation, order string) {
	d.cfg.Warn(fmt.Sprintf("%s does not preserve shard locality, "+
		"so each machine reads or downloads most shards even with sampling order %q. "+
		"To avoid this, use only split(), concat(), pack() and select() with ascending indices, and call mix() last",
		operation, order))
}

// warnIfDuplicateDownloads warns if the named sampling order makes several machines download the same remote data.
// The "streaming" order avoids that, unless the files are too large to divide among the machines.
func (d *openedDataset) warnIfDuplicateDownloads(order string) {
	// Divide the ranks by the ranks per machine, rounding up. If the latter is unknown, each rank counts as a machine.
	machines := 1 + (d.cfg.World-1)/d.cfg.localRanks()
	userChoseExactOrder := d.cfg.Sampler != nil || order == "sequential"
	if machines < 2 || userChoseExactOrder {
		return
	}
	remoteShards := 0
	for i, t := range d.set.Tables() {
		if !t.Remote() || d.isStreamPreview(t) {
			continue
		}
		// A download unit is data that must be fetched in full, such as a file or row group. It may contain several
		// shards or part of one, so count the shards or the units, whichever are more.
		rowsPerShard, rowsPerUnit := t.Rows(), t.Units()
		remoteShards += max(len(rowsPerShard), len(rowsPerUnit))
		if order == "streaming" && t.Len() > 0 && hasOversizedDownloadUnit(t, machines) {
			d.cfg.Warn(fmt.Sprintf("source %d: the largest file or row group exceeds one machine's share of the rows, "+
				"but must be downloaded in full; for multi-node training, create smaller shards with shardfeed convert", i))
		}
	}
	if remoteShards > 1 && order != "streaming" {
		d.cfg.Warn(fmt.Sprintf(`with sampling order %q, each machine downloads far more than its share of the %d shards; `+
			`for multi-node training, use Config.Order="streaming:auto"`, order, remoteShards))
	}
}

// isStreamPreview reports whether t holds only the first few rows of a streaming dataset, rather than a whole
// dataset.
func (d *openedDataset) isStreamPreview(t *storage.Table) bool {
	return slices.ContainsFunc(d.set.Streams(), func(s *stream.Stream) bool { return s.Head() == t })
}

// warnIfPoorlyShuffled warns if the "streaming:auto" sampling order reads too few shards at a time to shuffle sorted
// data well.
func (d *openedDataset) warnIfPoorlyShuffled(p *samplingPlan) {
	if d.set.HasStreams() { // see stream_warn.go
		return
	}
	totalLanes := p.runState.Lanes() // 0 unless the order is "streaming:auto"
	globalBatch := p.sampler.Global
	if totalLanes == 0 || d.set.Len() == 0 {
		return
	}
	warn := func(subject string, laneCount int) {
		d.cfg.Warn(fmt.Sprintf("batches may be poorly shuffled: sampling order %q reads only %s of %s at a time "+
			"for a global batch size of %d. If the data is sorted (for example, by class), "+
			"create smaller, shuffled shards with shardfeed convert --shuffle",
			StreamingAuto, plural(laneCount, "shard"), subject, globalBatch))
	}
	if lanes.TooFew(totalLanes, globalBatch) {
		warn("the dataset", totalLanes)
		return
	}
	// The total suffices, but one source of a mixture may be "starved": it has too few lanes for its share of the batch.
	starvedSource, sourceLanes := p.runState.SourceWithTooFewLanes(globalBatch)
	if starvedSource != "" {
		warn(starvedSource, sourceLanes)
	}
}

// hasOversizedDownloadUnit reports whether a table's largest download unit, such as a file or row group, exceeds one
// machine's share of the data by more than 128 MiB.
func hasOversizedDownloadUnit(t *storage.Table, machines int) bool {
	largestUnitShare := float64(slices.Max(t.Units())) / float64(t.Len())
	machineShare := 1 / float64(machines)
	excessBytes := (largestUnitShare - machineShare) * float64(t.Bytes())
	return excessBytes > 128<<20
}

// plural formats a count with its noun, as in "1 rank" or "2 ranks".
func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
