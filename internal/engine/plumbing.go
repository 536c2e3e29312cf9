package engine

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/imaging"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/loader"
)

// This file contains the methods that pipeline.Pipeline lacks. They are for package trainer/loop, and for the
// shardfeed command, which reads data on behalf of Python's Loader.

// ReadReplaced is like [Pipeline.Read], but also returns the step that was actually read. That step is resolved
// (see [Pipeline.Resolve]), and samples from missing or corrupt shards are replaced in it. Replacements for
// individual bad samples appear only in the batch.
//
// external, if not nil, is the sampler outside the pipeline that chose step. Only its samples may serve as replacements.
func (p *Pipeline) ReadReplaced(ctx context.Context, step batch.Step, external *skipping.Sampler) (*batch.Batch, batch.Step, error) {
	return p.read(ctx, step, external)
}

// Resolve expands the buckets of a step into rows. After [Dataset.Bucket], each sample in a planned step is a
// bucket: a group of rows of similar length. Resolve lists those rows instead, and sets Step.Groups. Steps
// without buckets are returned unchanged. Read accepts both forms.
func (p *Pipeline) Resolve(ctx context.Context, step batch.Step) (batch.Step, error) {
	return p.batches.resolve(ctx, step)
}

// Sources returns the batch.Batch.Sources of a resolved step, without reading its rows: the index of
// each row's source in the mixture or concatenation. It is not a list of the [Source] values.
func (p *Pipeline) Sources(ctx context.Context, step batch.Step) ([]int, error) {
	return p.reader.Sources(ctx, step.Samples)
}

// Jump notifies a pipeline with a [Stream] that the training loop has skipped or repeated steps. The argument
// after is the last step that the loop received, and next is the step that it continues with. [Consumed] then
// excludes the skipped steps, even if they were prefetched.
//
// Call Jump only if you use a custom loader, because Epochs and Resume detect jumps automatically. Jump only
// corrects the counts. To change what is read, pass a position to Epochs. Jump is unrelated to the rows that a
// stream omits after a change (see Config.AllowChanges).
func (p *Pipeline) Jump(after, next batch.Step) {
	if c := p.batches.counter.Load(); c != nil { // only a pipeline with streams has a counter
		from := c.history.Position(after.Epoch, after.Index+1)
		to := c.history.Position(next.Epoch, next.Index)
		c.history.Jump(from, to)
	}
}

// DropsLast reports whether Config.DropLast is set, not whether an epoch has a partial step to drop.
// If it is set, [Pipeline.Steps] is the same on all ranks. It is plumbing for trainer/loop.
func (p *Pipeline) DropsLast() bool { return p.cfg.DropLast }

// AddStats adds the statistics of an external loader to [Pipeline.Stats]. trainer/loop uses it when it runs a
// separate loader for a type that embeds the Pipeline.
func (p *Pipeline) AddStats(s loader.Stats) { p.external.add(s) }

// Buckets returns the name of the column that [Dataset.Bucket] has sorted by, not the buckets
// themselves. It returns "*" if the user supplied the row lengths instead of a column, and "" if the data has
// no buckets.
func (p *Pipeline) Buckets() string { return p.reader.BucketColumn }

// Units returns the number of samples in each shard that [Dataset.SplitShards] would keep whole. Another process
// can pass the result to SplitShards as sizes to reproduce the split.
func (p *Pipeline) Units() ([]int, error) { return p.set.Units() }

// Snapshots returns the list of files (storage.Table.Snapshot) for each call to [Files] in the Dataset, from left
// to right. Another process can set them as Options.Snapshot to read the same files. Within one Go program, the
// Dataset does this automatically.
func (p *Pipeline) Snapshots() (all [][]byte) {
	for _, t := range p.set.Tables() {
		all = append(all, t.Snapshot())
	}
	return all
}

// Stamp returns a text that changes if one of the local files is written or replaced: see
// storage.Origin.Stamp. It is not a timestamp. Unlike [Pipeline.Version], it checks the files again on each call.
func (p *Pipeline) Stamp() (string, error) {
	all := ""
	for _, table := range p.set.Tables() {
		stamp, err := table.Origin().Stamp()
		if err != nil {
			return "", err
		}
		all += stamp
	}
	return all, nil
}

// FileOf is like [Pipeline.File] for one column. In a media directory, a row may have a file for each
// column.
func (p *Pipeline) FileOf(sample int, column string) string { return p.columnFile(sample, column) }

// ImageEpoch returns the epoch argument for the decoders of [Images.Decoders], which seeds the random crops and
// flips of a step. The result is usually step.Epoch. After Weighted or Mix, and in a [Stream], a sample can
// repeat within an epoch. The result is then a random number for each step, so that the repeat gets another crop.
func (p *Pipeline) ImageEpoch(step batch.Step) int { return p.batches.augmentationSeed(step) }

// Frames determines how the images in one row of a batch of encoded files share a random crop, for a program
// that decodes them with [Images.Decoders]. It also warns about columns that will not stay aligned with the
// row's main image. The result is valid as long as the batch is.
func (p *Pipeline) Frames(files *batch.Batch, row int) Frames {
	if p.images == nil {
		return Frames{}
	}
	return p.images.Frames(files, row)
}

// ImageAdvice returns advice on decoding images faster. It returns "" if images take at most half of the
// total decoding time.
func (s Stats) ImageAdvice() string {
	if s.Images <= s.Decode/2 {
		return ""
	}
	return "store smaller images" + imaging.LibraryAdvice()
}

// ownedPlan is the result of [Pipeline.Plan]. It leads trainer/loop to the pipeline behind a user's type that forwards
// the Plan method, but does not embed the Pipeline.
type ownedPlan struct {
	*samplingPlan
	owner *Pipeline
}

// Engine returns the pipeline that the plan belongs to.
func (p ownedPlan) Engine() handle.Engine { return p.owner }

// trainer/loop finds these methods by type assertion.
var (
	_ handle.Pipeline = (*Pipeline)(nil)
	_ handle.Engine   = (*Pipeline)(nil)
	_ handle.Plan     = ownedPlan{}
)
