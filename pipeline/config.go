package pipeline

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// StreamingAuto is the Config.Order for remote data. It is "streaming" with an automatic number of
// lanes, which the cursor records. It has nothing to do with a [Stream].
//
// More lanes shuffle better, but the first batch must wait for a shard of each lane. So the order adds
// lanes until that batch would need over a quarter of a machine's share of the data, or over 2 GB on
// one rank.
//
// The choice goes by the stored size of the largest shards, and ignores the cache, so that all ranks choose
// alike. A new run on another number of ranks may choose other lanes, and then reads in another order. A
// mixture divides the lanes among its sources by weight, and gives each at least one.
const StreamingAuto = runstate.Auto

// Config describes a Pipeline. The zero Config gives one rank all rows, shuffled, one at a time.
type Config struct {
	// BatchSize is the number of samples that this rank reads in a step. 0 means 1.
	BatchSize int
	// GlobalBatch is the number of samples that all ranks together read in a step. Set it
	// instead of BatchSize to keep the steps if the number of ranks changes.
	GlobalBatch int
	// Accumulation is the number of batches whose gradients the loop adds up for one optimizer step.
	// 0 means 1. The order then belongs to the optimizer's batch, which is BatchSize × World ×
	// Accumulation, or GlobalBatch. So an optimizer step has the same samples however that is split.
	// Steps, Epochs, Cursor and Resume count batches, and all ranks have equally many: with the Tail
	// Uneven, a rank that has too few samples for that gets padding.
	//
	// A cursor from within an optimizer step resumes only with the same three numbers and data.
	// Sampler and [Dataset.Bucket] are refused.
	Accumulation int
	// Rank is the rank of this process, from 0 to World-1. A World of 0 means 1.
	Rank, World int
	// LocalRanks is the number of ranks that share this machine. 0 means $LOCAL_WORLD_SIZE,
	// or 1. They divide its cores, for decoding and for the default of Workers. It changes no batch.
	LocalRanks int

	// Order names the sampler: "shuffled" (the default), "interleaved" for data that is larger
	// than memory or the cache, "streaming:auto" if several machines download it, "torch" or
	// "sequential". See sampler.ForBatch for the others, and docs/concepts/orders.md.
	Order string
	// Sampler returns any other order, such as sampler.Weighted. It gets the number of samples
	// in each shard. Set it instead of Order.
	Sampler func(shards []int) (sampler.Order, error)
	// Seed selects the order, and the random crops and flips. It must be the same on all ranks.
	Seed uint64
	// Tail says how an epoch ends if its samples don't divide evenly among the ranks.
	Tail sampler.Tail
	// DropLast omits the last step of an epoch on all ranks if it is short on any.
	DropLast bool
	// Select restricts the data to some rows: sample i is row Select[i]. nil means all rows.
	// Unlike [Dataset.Select], it isn't part of a cursor, so a resume doesn't notice another
	// selection. Use it only for [New], or if the selection may be empty.
	Select []int
	// AllowChanges lets [Pipeline.Resume] go on although the mixture has other weights, another
	// length or other sources, or files were appended between epochs. Each source keeps its position.
	//
	// New weights hold from the next step on. An epoch goes on to its new length, or ends at once if it is
	// past that. An added source begins with its first row, and a removed one keeps its position in case it
	// is added again. Unless the mixture has names or a [Stream], sources can only be added at the end. A
	// source with appended files first finishes its old rows. The new files must sort after the old ones,
	// and can't be under a selection, a split or row weights, since the old rows would move. Only the
	// outermost mixture can change. Later resumes don't need the option.
	//
	// A [Stream] may also have another transform, another packed length or a replaced file. That needs
	// the cursors of all ranks. It goes on with the stored rows that haven't come, and also takes
	// another Streaming.Lanes. If cursors are missing, it goes on near their place, with a warning.
	// To detect a change, each rank also reads and transforms a window of up to 8 lanes of other ranks.
	// So set the option only if you need it.
	AllowChanges bool
	// Origins gives each batch its batch.Batch.Origins, which locate each row's documents in the files.
	//
	// Origins cost an extra read if a file, or a small file beside it, has had bad rows. The cache doesn't
	// record which rows those were, so each process reads the file again for its first origin.
	Origins bool

	// Options say how to read the files. Open sets their Context.
	//
	// Options.SkipBad also allows that many samples to fail later, such as damaged images. Each is
	// replaced as [Pipeline.Replacements] says, and Options.Skipped gets a *batch.SampleError. A failure of
	// the machine or the network is no bad sample. SkipBad also covers the rows of lost shards: see
	// shards.LostError.
	shards.Options
	// DropBad leaves a bad sample out of its batch instead of replacing it, so that no sample is read twice,
	// as batch inference needs. batch.Batch.Dropped lists such samples with their errors, including the rows
	// of lost shards. Options.SkipBad is the limit for each rank, and must be set. All other samples keep
	// their steps, so a cursor is valid with and without DropBad.
	//
	// A step without any good sample yields a batch that has the usual columns and no rows. To make that
	// batch, Data.Read and Transform are called without samples.
	//
	// DropBad is not supported with [Stream], [Dataset.Pack] or [Dataset.Bucket].
	DropBad bool
	// Images says how to decode the columns of image files.
	Images Images
	// Transform changes each batch before the loop gets it. Several goroutines call it at once.
	// It returns b or a new batch, and releases neither. To mark a sample as bad, it returns a
	// *batch.SampleError with a number from b.Samples.
	//
	// It may drop, repeat and reorder rows. The result keeps the position of b, and the sources and
	// nulls of its samples. Padding must stay last, or it counts as data, with a warning. A new batch
	// is copied to the memory of Options.Alloc, unless batch.New has made it there.
	Transform func(ctx context.Context, b *batch.Batch) (*batch.Batch, error)

	// Workers is the number of batches that are read at once. 0 means this rank's share of GOMAXPROCS.
	Workers int
	// Prefetch is the number of batches that are read ahead of the loop. 0 means two for each
	// worker, or up to 32 small ones. Beyond 4 batches, images get at most 1 GiB.
	//
	// That default doubles, up to 16 for each worker, whenever the loop waits although workers have idled.
	// It doesn't for a [Stream], a pinned.Pool with a limit, or the program's own allocator.
	Prefetch int
	// PrefetchBytes limits the memory of the batches ahead as that default grows. 0 means 256 MiB.
	PrefetchBytes int
	// AutoWorkers starts with Workers, and adds more while the loop waits and they help: see
	// loader.Config. The transforms of a [Stream] keep their number.
	AutoWorkers bool
}

// maxPrefetch is the most batches that are read ahead. Each takes memory.
const maxPrefetch = 4096

// prepare sets defaults, and checks the options that don't concern the plan.
func (c *Config) prepare() error {
	c.Workers = cmp.Or(c.Workers, cores.OfRank(c.localRanks()))
	if c.Warn == nil {
		c.Warn = func(message string) { slog.Warn(message) }
	}
	c.Warn = onceEach(c.Warn) // a table may be opened twice
	if c.Alloc == nil {
		c.Alloc = batch.Heap
	}
	if c.Workers < 0 || c.Workers > maxPrefetch {
		return fault.Optionf("pipeline: invalid Config.Workers %d: must be between 1 and %d", c.Workers, maxPrefetch)
	}
	if c.Prefetch < 0 || c.Prefetch > maxPrefetch {
		return fault.Optionf("pipeline: invalid Config.Prefetch: cannot prefetch %d batches; "+
			"the number must be between 1 and %d", c.Prefetch, maxPrefetch)
	}
	if c.PrefetchBytes < 0 {
		return fault.Optionf("pipeline: invalid Config.PrefetchBytes %d: must be a positive number of bytes, "+
			"or 0 for the default", c.PrefetchBytes)
	}
	if c.DropBad && c.SkipBad <= 0 {
		return fault.Optionf("pipeline: Config.DropBad is set, but Options.SkipBad is %d; "+
			"set Options.SkipBad to the number of rows that may be dropped", c.SkipBad)
	}
	if _, err := c.Images.Decoder(c.Seed); err != nil {
		return err
	}
	if err := c.checkAccumulation(); err != nil {
		return err
	}
	if c.Sampler != nil && c.Order != "" {
		return fault.Optionf("pipeline: Config.Order cannot be combined with Config.Sampler; set only one of them")
	}
	return nil
}

// accumulation returns Accumulation with its default.
func (c Config) accumulation() int { return max(1, c.Accumulation) }

// checkAccumulation fails if Accumulation doesn't fit the other options.
func (c Config) checkAccumulation() error {
	world := max(1, c.World)
	switch {
	case c.Accumulation < 0 || c.Accumulation > max(1, math.MaxInt32/world/max(1, c.BatchSize)):
		return fault.Optionf("pipeline: invalid Config.Accumulation %d: must be at least 1, "+
			"and the global batch size must not exceed 2 billion", c.Accumulation)
	case c.Accumulation <= 1:
		return nil
	case c.Sampler != nil:
		return fault.Optionf("pipeline: Config.Accumulation cannot be combined with Config.Sampler; " +
			"omit Config.Accumulation and accumulate gradients in the training loop")
	case c.GlobalBatch > 0 && c.GlobalBatch < world*c.Accumulation:
		return fault.Optionf("pipeline: Config.GlobalBatch %d is too small for %d gradient accumulation steps on %d "+
			"ranks; increase the global batch size, which covers a whole optimizer step, or reduce Config.Accumulation",
			c.GlobalBatch, c.Accumulation, world)
	}
	return nil
}

// orderName returns Order without its number of lanes.
func (c Config) orderName() string {
	name, _, _ := strings.Cut(cmp.Or(c.Order, "shuffled"), ":")
	return name
}

// localRanks returns the number of ranks on this machine, as far as it is known.
func (c Config) localRanks() int {
	return max(1, min(cmp.Or(c.LocalRanks, cores.LocalRanks()), c.World))
}

// onceEach returns a function that passes each message to warn once. Several
// goroutines may call it at once.
func onceEach(warn func(string)) func(string) {
	var said once.Keys
	return func(message string) {
		said.Do(message, func() { warn(message) })
	}
}
