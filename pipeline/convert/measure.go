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
)

// layout holds a conversion's shard and batch sizes, which are estimated from a sample of the rows.
type layout struct {
	shardRows int    // rows per output shard
	batchRows int    // rows copied per batch
	hash      string // lets processes verify that they have the same data and shard boundaries
}

// chooseLayout chooses the shard and batch sizes by reading a few rows to estimate the average row size. If
// rowsPerShard is 0, it is derived from bytesPerShard.
func (c *conversion) chooseLayout(ctx context.Context, rowsPerShard int, bytesPerShard int64) (layout, error) {
	sampledRows := c.sampleRowIndices()
	if err := c.prefetchRows(sampledRows); err != nil {
		return layout{}, err
	}
	sum := sha256.New()
	totalBytes, err := c.hashRows(ctx, sampledRows, sum)
	if err != nil {
		return layout{}, err
	}
	rowBytes := max(1, totalBytes/max(1, len(sampledRows)))
	shardRows := cmp.Or(rowsPerShard, max(1, int(bytesPerShard)/rowBytes))
	const stepBytes, maxStepRows = 4 << 20, 4096
	stepRows := min(max(1, stepBytes/rowBytes), maxStepRows)

	// So far, sum has hashed the sampled rows. Add the table's shape, and how its rows are divided among shards,
	// processes (Parts) and splits, such as train and test.
	fmt.Fprintln(sum, c.table.Columns(), c.table.Len(), shardRows, c.job.Parts)
	for _, s := range c.splits {
		firstRow, middleRow := s.sourceRow(0), s.sourceRow(s.rows/2) // these stand for the split's order
		fmt.Fprintln(sum, s.name, s.rows, firstRow, middleRow)
	}
	return layout{shardRows: shardRows, batchRows: stepRows, hash: fmt.Sprintf("%.16x", sum.Sum(nil))}, nil
}

// sampleRowIndices returns the indices of up to 256 rows, spread across the table, from which to estimate the average
// row size.
func (c *conversion) sampleRowIndices() []int {
	const ranges, rowsPerRange = 4, 64 // read up to 64 rows at each of 4 evenly spaced offsets
	var rows []int
	for i := range ranges {
		first := i * c.table.Len() / ranges
		end := min(first+rowsPerRange, (i+1)*c.table.Len()/ranges)
		for row := first; row < end; row++ {
			rows = append(rows, row)
		}
	}
	return rows
}

// prefetchRows tells the source table that the given rows will be read one at a time, so that it can prefetch their
// files.
func (c *conversion) prefetchRows(rows []int) error {
	return c.table.Follow(singleEpochSchedule(func(yield func(batch.Step) bool) {
		for i := range rows {
			if !yield(batch.Step{Index: i, Samples: rows[i : i+1]}) {
				return
			}
		}
		// This extra step is never read. It lists the sampled rows again, so that the cache does not evict them.
		yield(batch.Step{Index: len(rows), Samples: rows})
	}))
}

// hashRows reads the given rows, writes their data to sum, and returns their total size in bytes.
func (c *conversion) hashRows(ctx context.Context, rows []int, sum hash.Hash) (bytes int, err error) {
	oneRowPerStep := batch.Plan{Samples: func(int, int) iter.Seq[int] { return slices.Values(rows) }, Len: len(rows), Size: 1}
	// Each row may be a separate file on a slow mount, so read up to 32 at once. Read fewer if they are large.
	const memoryLimit = 32 << 20
	storedRowBytes := 1 + c.table.Bytes()/int64(max(1, c.table.Len())) // the average, and never 0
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

// singleEpochSchedule returns a prefetch schedule that yields the given steps for epoch 0 and nothing for later
// epochs.
func singleEpochSchedule(steps iter.Seq[batch.Step]) func(epoch, skip int) iter.Seq[batch.Step] {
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
