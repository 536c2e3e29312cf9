package groups

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Config describes the documents, and how to group them. Depending on Strategy, a group is a packed row, or a
// bucket: a batch of documents with similar lengths.
type Config struct {
	Strategy Strategy
	Size     int // the maximum number of tokens in a group
	// Drop omits the documents that are longer than Size. By default, packing splits them.
	Drop bool
	// CheckLong is optional. It is called for each document that is longer than Size, and may return an error to forbid
	// splitting or dropping it.
	CheckLong func(ctx context.Context, document, tokens int) error

	Name    string // the name of the dataset, for messages
	Version string // a cache key that changes whenever the documents change
	Shards  []int  // the number of documents in each shard
	// Lengths returns the lengths of the documents from first to end-1.
	Lengths func(ctx context.Context, first, end int) ([]int, error)
	// Stored is optional, and avoids reading all lengths at the start. Its result histogramOf maps a shard to the
	// number of documents of each length. histogramOf is nil if the dataset stores no such histograms.
	Stored func() (histogramOf func(shard int) (map[int]int, error), err error)

	// With the strategy GivenLengths, the user supplies the lengths, such as the durations of audio clips. GivenSize
	// then replaces Size. Given returns the lengths of all documents, and replaces Lengths and Stored.
	GivenSize float64
	Given     func(ctx context.Context) ([]float64, error)

	Options  storage.Options // provides Cache, CacheSize, Progress and PadMultiple
	InMemory bool            // whether to bypass the cache; Version is then unused
}

// groupDocuments groups the documents in the range w into packed rows or batches, according to c.Strategy. It also
// returns their total token count, which is used to detect changed data. With user-supplied lengths there are no
// tokens to count, so it returns a checksum of the lengths instead.
func (c Config) groupDocuments(ctx context.Context, w *window) (g grouping, tokens int, err error) {
	if c.Strategy == GivenLengths {
		return c.groupByGivenLengths(ctx)
	}
	lengths, err := c.Lengths(ctx, w.first, w.end)
	if err != nil {
		return g, 0, err
	}
	tooLong, err := c.handleLongDocuments(ctx, lengths, w.first) // sets the lengths of dropped documents to 0
	if err != nil {
		return g, 0, err
	}
	padded, err := c.paddedLengths(lengths, w.first)
	if err != nil {
		return g, 0, err
	}
	if g, err = c.Strategy.group(padded, c.Size, w.first); err != nil {
		return g, 0, fmt.Errorf("pipeline: %s: %w", c.Name, err)
	}
	g.tooLong = tooLong
	for _, n := range lengths {
		tokens += n
	}
	return g, tokens, nil
}

// handleLongDocuments applies the policy for documents longer than c.Size tokens. It calls the optional c.CheckLong hook,
// which may reject a document. If c.Drop is set, it then zeroes their lengths and returns how many it dropped.
// firstDoc is the dataset index that corresponds to lengths[0].
func (c Config) handleLongDocuments(ctx context.Context, lengths []int, firstDoc int) (dropped int, err error) {
	for i, n := range lengths {
		if n <= c.Size {
			continue
		}
		if c.CheckLong != nil {
			if err := c.CheckLong(ctx, firstDoc+i, n); err != nil {
				return 0, err
			}
		}
		if c.Drop {
			lengths[i] = 0
			dropped++
		}
	}
	return dropped, nil
}

// paddedLengths rounds each length up to a multiple of Options.PadMultiple, and returns an error if one then exceeds
// c.Size. With sequence packing, it returns the lengths unchanged. firstDoc is the dataset index that corresponds to
// lengths[0], for error messages.
func (c Config) paddedLengths(lengths []int, firstDoc int) ([]int, error) {
	if c.Strategy != Buckets || c.Options.PadMultiple <= 1 {
		return lengths, nil
	}
	padded := make([]int, len(lengths))
	for i, n := range lengths {
		padded[i] = padding.Length(n, c.Options.PadMultiple)
		if padded[i] > c.Size {
			return nil, fault.Optionf("pipeline: %s: row %d has %d tokens (%d after padding to Options.PadMultiple), "+
				"which exceeds the limit of %d tokens per bucket; increase the limit, or truncate rows with Options.MaxLength",
				c.Name, firstDoc+i, n, padded[i], c.Size)
		}
	}
	return padded, nil
}
