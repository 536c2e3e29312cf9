package pipeline

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// StreamingAuto is the recommended Config.Order for remote data. It is the "streaming" order with an
// automatically chosen number of lanes, which the cursor records. A lane is a sequence of shards that are read
// one at a time. This order is unrelated to [Stream].
//
// More lanes shuffle better, but the first batch must wait for a shard of each lane. So the order adds
// lanes until that batch would need over a quarter of a machine's share of the data, or over 2 GB on
// one rank.
//
// The choice is based on the stored size of the largest shards and ignores the cache, so that all ranks agree. A
// new run with a different world size may choose a different number of lanes, and therefore a different order. A
// mixture divides the lanes among its sources by weight, and gives each at least one.
const StreamingAuto = "streaming:auto"

// Config configures a Pipeline. The zero Config reads all rows on a single rank, shuffled, with a batch size of
// 1.
type Config struct {
	// BatchSize is the number of samples that this rank reads in a step. 0 means 1.
	BatchSize int
	// GlobalBatch is the number of samples that all ranks together read in a step. Set it instead of BatchSize
	// so that each step contains the same samples if the number of ranks changes.
	GlobalBatch int
	// Accumulation is the number of gradient accumulation steps, that is, batches per optimizer step. 0 means 1.
	// The global batch is then BatchSize × World × Accumulation, or GlobalBatch if that is set. An optimizer
	// step contains the same samples however its global batch is divided.
	//
	// The Pipeline's Steps, Epochs, Cursor and Resume count batches, not optimizer steps. All ranks get the same
	// number of batches, so a rank that has too few samples is padded even if Tail is sampler.Uneven.
	//
	// To resume in the middle of an optimizer step, the batch size, World, Accumulation and the dataset must be
	// unchanged. Accumulation cannot be combined with Sampler or [Dataset.Bucket].
	Accumulation int
	// Rank is the rank of this process, from 0 to World-1. A World of 0 means 1.
	Rank, World int
	// LocalRanks is the number of ranks that share this machine. 0 means the number that the launcher states,
	// such as torchrun, mpirun or srun, or 1 without a launcher. It determines this rank's share of the cores, for
	// decoding and for the default of Workers. It does not affect the contents of the batches.
	LocalRanks int

	// Order names the sampler: "shuffled" (the default), "interleaved" for data that is larger
	// than memory or the cache, "streaming:auto" if several machines download it, "torch" or
	// "sequential". See docs/concepts/orders.md, also for the others.
	Order string
	// Sampler creates a custom sampling order, such as sampler.Weighted. It receives the number of samples in
	// each shard. Set it instead of Order.
	Sampler func(shards []int) (sampler.Order, error)
	// Seed selects the order, and the random crops and flips. It must be the same on all ranks.
	Seed uint64
	// Tail specifies how an epoch ends if its samples don't divide evenly among the ranks.
	Tail sampler.Tail
	// DropLast omits the last step of an epoch on all ranks if any rank's batch would be incomplete.
	DropLast bool
	// Select restricts the dataset to the given rows: sample i is row Select[i]. nil means all rows. Unlike
	// [Dataset.Select], it also works with [New], and the selection may be empty.
	Select []int
	// AllowChanges lets [Pipeline.Resume] continue a run after the weights, length or sources of a mixture have
	// changed, or after files were added, removed or rewritten. Each source keeps its position if it can. The option is
	// required only for the first resume after the change, or until an epoch has finished on the old files.
	//
	//   - New weights apply from the next step.
	//   - The current epoch continues to its new length, or ends immediately if it is already past that length.
	//   - An added source starts at its first row. Sources can be added only at the end, unless the mixture has
	//     named sources or contains a [Stream].
	//   - A removed source keeps its position in case it is added again.
	//   - If new files sort after the old ones, the current epoch finishes on the old files. After a repair or
	//     conversion that keeps the names and the number of rows, it continues. After any other change of files, it
	//     ends. See docs/guides/new-files.md, also for mixtures.
	//   - A source with a selection, split or row weights must keep its rows, and classes must keep their numbers.
	//   - Only the outermost mixture can change.
	//   - With a streaming order, a mixture must not change to or from reading only weighted sources (see
	//     [Dataset.Weighted]), because those don't use the order.
	//
	// For a [Stream], you may also change the transform, the packed length or Streaming.Lanes, or replace a
	// file. Given the cursors of all ranks, the stream continues with the input rows that have not been
	// delivered yet. If cursors are missing, it resumes at an approximate position, with a warning. To detect
	// changes, each rank also reads and transforms one shuffle window from up to 8 lanes of other ranks, so set
	// the option only when you need it.
	AllowChanges bool
	// WarnResume receives the warnings that a resumed run may lose, repeat or reorder rows. If it is nil, they go
	// to Options.Warn. It may be called from any goroutine, also after [Pipeline.Resume] has returned.
	WarnResume func(message string)
	// Origins gives each batch its batch.Batch.Origins, which locate each row's documents in the files.
	//
	// Origins normally need no extra reads. But the cache does not record which bad rows were skipped. So if any
	// were skipped in a file, or in a small neighboring file, each process rereads the file the first time it
	// needs an origin in it.
	Origins bool

	// Options say how to read the files. Open sets their Context.
	//
	// Options.SkipBad is also the number of samples that may fail while batches are read, such as corrupt
	// images. Each is replaced as described in [Pipeline.Replacements], and reported to Options.Skipped as a
	// *batch.SampleError. The rows of missing or corrupt shards count too: see shards.LostError. System and
	// network failures are never treated as bad samples.
	shards.Options
	// DropBad leaves a bad sample out of its batch instead of replacing it, so that no sample is read twice,
	// as batch inference needs. batch.Batch.Dropped lists such samples with their errors, including the rows
	// of lost shards. Options.SkipBad is the limit for each rank, and must be set. All other samples keep
	// their steps, so a cursor is valid with and without DropBad.
	//
	// A step without any good sample yields a batch that has the usual columns and no rows. To make that
	// batch, Data.Read and Transform are called without samples.
	//
	// DropBad is not supported with [Stream] or [Dataset.Pack].
	DropBad bool
	// Images specifies how to decode the columns of image files.
	Images Images
	// Transform modifies each batch before the training loop receives it. It is called concurrently. It returns
	// b or a new batch, and must not release either. To mark a sample as bad, it returns a *batch.SampleError
	// with a number from b.Samples. The batch is then loaded again, so report all its bad samples at once, with
	// errors.Join.
	//
	// Transform may drop, repeat and reorder rows. The result keeps the position of b, and the sources and nulls
	// of its samples. Padding rows must stay at the end or be dropped; otherwise the batch fails. A
	// new batch is copied to memory from Options.Alloc, unless batch.New has already allocated it there.
	//
	// A Transform that repeats rows must repeat the padding rows too, instead of dropping them. The padding may be a
	// copy of a real row, whose repeats could otherwise be taken for the padding. See batch.Batch.Place.
	//
	// The dataset's own columns are padded before Transform. Options.Pad may also name columns that Transform creates,
	// such as the tokens of a text. Those are padded afterwards, with Options.PadMultiple, and Options.MaxLength then
	// also truncates the other ragged lists in the result. With buckets, those lists are padded too, and input_ids gets an
	// attention_mask (int64) unless Transform returns one. If the result lacks a named column, the batch fails.
	Transform func(ctx context.Context, b *batch.Batch) (*batch.Batch, error)

	// Workers is the number of batches that are read at once. 0 means this rank's share of GOMAXPROCS.
	// It also limits the reads with which Open measures the rows of [Own] data. For those, 0 means at least 4.
	Workers int
	// Prefetch is the number of batches that are read ahead of the training loop. 0 chooses it automatically:
	//
	//   - It starts at two per worker, or at up to 32 batches if they are small.
	//   - For images, that initial number is limited to the batches that fit in 1 GiB, or to 4 if fewer fit.
	//     If Alloc is a pinned.Pool and there is no Transform, it starts at 4. It may then grow to that number,
	//     unless PrefetchBytes is set lower.
	//   - It doubles, up to 16 per worker, whenever the training loop waits for data although workers have been idle.
	//   - It does not grow with a [Stream], a custom allocator, or a pinned.Pool that has a limit or has run out of
	//     pinned memory.
	Prefetch int
	// PrefetchBytes is the memory limit up to which the default Prefetch may grow. 0 means 256 MiB.
	PrefetchBytes int
	// AutoWorkers starts with Workers, and adds workers as long as that reduces the time spent waiting for data:
	// see loader.Config. It does not change the concurrency of a [Stream]'s transform.
	AutoWorkers bool
}
