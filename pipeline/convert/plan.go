package convert

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// This file lays out a conversion: how many rows go in each shard, and which shards this process writes.

// measure reads a few rows to learn how large they are. It then sets the number of rows per shard (c.shardRows) and
// per read (c.stepRows), and a hash of the resulting layout (c.plan.Layout). If rowsPerShard is 0, it is derived from
// bytesPerShard.
func (c *conversion) measure(ctx context.Context, rowsPerShard int, bytesPerShard int64) error {
	rows := c.probeRows()
	if err := c.announceProbes(rows); err != nil {
		return err
	}
	layout := sha256.New()
	totalBytes, err := c.readProbes(ctx, rows, layout)
	if err != nil {
		return err
	}
	rowBytes := max(1, totalBytes/max(1, len(rows)))
	c.shardRows = cmp.Or(rowsPerShard, max(1, int(bytesPerShard)/rowBytes))
	const stepBytes, maxStepRows = 4 << 20, 4096
	c.stepRows = min(max(1, stepBytes/rowBytes), maxStepRows)

	fmt.Fprintln(layout, c.table.Columns(), c.table.Len(), c.shardRows, c.job.Parts)
	for _, s := range c.splits { // the first and the middle row stand for the split's order
		fmt.Fprintln(layout, s.name, s.rows, s.at(0), s.at(s.rows/2))
	}
	c.plan.Layout = fmt.Sprintf("%.16x", layout.Sum(nil))
	return nil
}

// probeRows returns the rows that measure reads.
func (c *conversion) probeRows() []int {
	const probes, rowsPerProbe = 4, 64 // read up to 64 rows at each of 4 evenly spaced offsets
	var rows []int
	for probe := range probes {
		first := probe * c.table.Len() / probes
		end := min(first+rowsPerProbe, (probe+1)*c.table.Len()/probes)
		for row := first; row < end; row++ {
			rows = append(rows, row)
		}
	}
	return rows
}

// announceProbes tells the table that rows will be read one per step, so that it can prefetch their files.
func (c *conversion) announceProbes(rows []int) error {
	return c.table.Follow(singleEpoch(func(yield func(batch.Step) bool) {
		for i := range rows {
			if !yield(batch.Step{Index: i, Samples: rows[i : i+1]}) {
				return
			}
		}
		// This extra step is never read. It lists the sampled rows again, so that the cache does not evict them.
		yield(batch.Step{Index: len(rows), Samples: rows})
	}))
}

// readProbes reads rows, adds their data to sum, and returns their total size.
func (c *conversion) readProbes(ctx context.Context, rows []int, sum hash.Hash) (bytes int, err error) {
	oneRowPerStep := batch.Plan{Samples: func(int, int) iter.Seq[int] { return slices.Values(rows) }, Len: len(rows), Size: 1}
	// Read rows concurrently, within a memory limit, because each may be a separate file on a slow mount.
	const memoryLimit = 32 << 20
	storedRowBytes := 1 + c.table.Bytes()/int64(max(1, c.table.Len()))
	workers := min(32, 1+memoryLimit/storedRowBytes)
	reader := loader.New(oneRowPerStep, c.table.Read, loader.Config{Workers: int(workers), Prefetch: int(workers)})
	for b, err := range reader.Epoch(ctx, 0, 0) {
		if err != nil {
			return 0, cmp.Or(errors.Unwrap(err), err) // strip the step number that the loader adds
		}
		for i := range c.table.Fields() {
			column := b.Layout.At(b.Slab, i)
			sum.Write(column.Data)
			bytes += len(column.Data)
		}
	}
	return bytes, nil
}

// singleEpoch returns a plan that has these steps in its first epoch, and no others.
func singleEpoch(steps iter.Seq[batch.Step]) func(epoch, skip int) iter.Seq[batch.Step] {
	return func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			if epoch > 0 {
				return
			}
			for step := range steps {
				if step.Index >= skip && !yield(step) {
					return
				}
			}
		}
	}
}

// outputTable is a table that one process writes: the rows from first to end-1 of a split.
type outputTable struct {
	split      *split
	segment    int // its index among the tables of this part
	first, end int
}

// outputTables returns the tables that this process writes. In object storage, each table is one shard. In a
// local directory, a table contains all of this process's shards of a split, which requires fewer syncs.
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
		first := max(partFirst-earlierShards, 0)
		end := min(partEnd-earlierShards, splitShards)
		for shard := first; shard < end; shard += shardsPerTable {
			endShard := min(shard+shardsPerTable, end)
			endRow := min(endShard*c.shardRows, s.rows)
			all = append(all, outputTable{split: s, segment: len(all), first: shard * c.shardRows, end: endRow})
		}
		earlierShards += splitShards
	}
	return all
}

// shardCount returns the number of shards of a split. Even an empty table has one.
func (c *conversion) shardCount(s split) int { return max(1, (s.rows+c.shardRows-1)/c.shardRows) }

// steps yields the source rows to copy, c.stepRows at a time. An empty table gets one empty step.
func (c *conversion) steps(tables []outputTable) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		index := 0
		for _, t := range tables {
			loopEnd := max(t.end, t.first+1) // run once even if t is empty
			for first := t.first; first < loopEnd; first += c.stepRows {
				step := batch.Step{Index: index}
				for row := first; row < min(first+c.stepRows, t.end); row++ {
					step.Samples = append(step.Samples, t.split.at(row))
				}
				if !yield(step) {
					return
				}
				index++
			}
		}
	}
}
