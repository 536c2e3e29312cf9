package convert

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// This file lays out a conversion: how many rows go in each shard, and which shards this process writes.

// measure sets c.shardRows, c.stepRows and c.plan.Layout. It reads some rows to learn how large they are.
func (c *conversion) measure(ctx context.Context, rowsPerShard int, bytesPerShard int64) error {
	const probes, rowsPerProbe = 4, 64 // read up to 64 rows at each of 4 evenly spaced offsets
	var rows []int
	for probe := range probes {
		first := probe * c.table.Len() / probes
		end := min(first+rowsPerProbe, (probe+1)*c.table.Len()/probes)
		for row := first; row < end; row++ {
			rows = append(rows, row)
		}
	}
	err := c.table.Follow(singleEpoch(func(yield func(batch.Step) bool) {
		for i := range rows {
			if !yield(batch.Step{Index: i, Samples: rows[i : i+1]}) {
				return
			}
		}
		// This extra step is never read. It lists the sampled rows again, so that the cache does not evict them.
		yield(batch.Step{Index: len(rows), Samples: rows})
	}))
	if err != nil {
		return err
	}
	sum, bytes := sha256.New(), 0
	each := batch.Plan{Samples: func(int, int) iter.Seq[int] { return slices.Values(rows) }, Len: len(rows), Size: 1}
	// Read rows concurrently, within a memory limit, because each may be a separate file on a slow mount.
	const memoryLimit = 32 << 20
	storedRowBytes := 1 + c.table.Bytes()/int64(max(1, c.table.Len()))
	workers := min(32, 1+memoryLimit/storedRowBytes)
	for b, err := range loader.New(each, c.table.Read, loader.Config{Workers: int(workers), Prefetch: int(workers)}).Epoch(ctx, 0, 0) {
		if err != nil {
			return cmp.Or(errors.Unwrap(err), err) // strip the step number that the loader adds
		}
		for i := range c.table.Fields() {
			column := b.Layout.At(b.Slab, i)
			sum.Write(column.Data)
			bytes += len(column.Data)
		}
	}
	rowBytes := max(1, bytes/max(1, len(rows)))
	c.shardRows = cmp.Or(rowsPerShard, max(1, int(bytesPerShard)/rowBytes))
	c.stepRows = min(max(1, 4<<20/rowBytes), 4096) // about 4 MiB per step
	fmt.Fprintln(sum, c.table.Columns(), c.table.Len(), c.shardRows, c.job.Parts)
	for _, s := range c.splits {
		fmt.Fprintln(sum, s.name, s.rows, s.at(0), s.at(s.rows/2))
	}
	c.plan.Layout = fmt.Sprintf("%.16x", sum.Sum(nil))
	return nil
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
	total := 0
	for _, s := range c.splits {
		total += c.shardCount(s)
	}
	// This process writes shards first to end-1. The loop keeps both numbers relative to the current split.
	first := total * c.job.Part / c.job.Parts
	end := total * (c.job.Part + 1) / c.job.Parts
	for i := range c.splits {
		s := &c.splits[i]
		n := c.shardCount(*s)
		shardsPerTable := n
		if upload.IsURL(c.job.Out) {
			shardsPerTable = 1
		}
		for shard := max(first, 0); shard < min(end, n); shard += shardsPerTable {
			endShard := min(shard+shardsPerTable, end, n)
			endRow := min(endShard*c.shardRows, s.rows)
			all = append(all, outputTable{split: s, segment: len(all), first: shard * c.shardRows, end: endRow})
		}
		first, end = first-n, end-n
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
			for first := t.first; first == t.first || first < t.end; first += c.stepRows {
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
