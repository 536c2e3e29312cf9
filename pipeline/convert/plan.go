package convert

import (
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// This file decides which shards this process writes. The rows are divided into splits, such as test and train.
// The shards of all splits are numbered, and each process (a "part" of the job) takes an equal range of them.
//
// For example, test has 1 shard and train has 3. Of 2 parts, part 0 writes the test shard and the first train shard.
// Part 1 writes the other two.

// outputTable describes a directory of consecutive shards that one process writes.
type outputTable struct {
	split      *split // the dataset split, such as train or test
	index      int    // the table's index among those that this process writes
	first, end int    // the row range [first, end) within the split
}

// outputTables divides this process's shards into tables, each of which is committed as a unit. In object storage,
// each table is one shard. On a local disk, there is one table per dataset split, which requires fewer syncs.
func (c *conversion) outputTables() (all []outputTable) {
	totalShards := 0
	for _, s := range c.splits {
		totalShards += c.shardCount(s)
	}
	// The shards are numbered across all splits. This process writes those from partFirst to partEnd-1.
	partFirst := totalShards * c.job.Part / c.job.Parts
	partEnd := totalShards * (c.job.Part + 1) / c.job.Parts
	earlierShards := 0 // the shards of the splits before s
	for i := range c.splits {
		s := &c.splits[i]
		splitShards := c.shardCount(*s)
		shardsPerTable := splitShards
		if upload.IsURL(c.job.Out) {
			shardsPerTable = 1
		}
		// Find this process's shards within s. The range is empty if it has none.
		firstShard := max(partFirst-earlierShards, 0)
		endShard := min(partEnd-earlierShards, splitShards)
		for shard := firstShard; shard < endShard; shard += shardsPerTable {
			tableShards := min(shardsPerTable, endShard-shard)
			firstRow := shard * c.layout.shardRows
			endRow := min(firstRow+tableShards*c.layout.shardRows, s.rows)
			all = append(all, outputTable{split: s, index: len(all), first: firstRow, end: endRow})
		}
		earlierShards += splitShards
	}
	return all
}

// shardCount returns the number of shards of a split. Even an empty split has one.
func (c *conversion) shardCount(s split) int {
	return max(1, (s.rows+c.layout.shardRows-1)/c.layout.shardRows)
}

// sourceBatches yields the indices of the source rows to copy into the given output tables, one batch at a time. It
// yields one empty batch for an empty table.
func (c *conversion) sourceBatches(tables []outputTable) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		index := 0
		for _, t := range tables {
			loopEnd := max(t.end, t.first+1) // run once even if t is empty
			for first := t.first; first < loopEnd; first += c.layout.batchRows {
				step := batch.Step{Index: index, Samples: make([]int, min(c.layout.batchRows, t.end-first))}
				for i := range step.Samples {
					step.Samples[i] = t.split.sourceRow(first + i)
				}
				if !yield(step) {
					return
				}
				index++
			}
		}
	}
}
