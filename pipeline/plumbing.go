package pipeline

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline/internal/imaging"
)

// This file has the methods that few programs need. They are exported for trainer/loop, and for the
// command, which serves Python's Loader.

// ReadReplaced is like [Pipeline.Read], but also returns the step that it has read: the resolved step,
// in which the samples of lost shards are replaced. Single bad samples are replaced only in the batch.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) ReadReplaced(ctx context.Context, step batch.Step) (*batch.Batch, batch.Step, error) {
	ctx = p.active.begin(ctx)
	defer p.active.end(ctx)
	if context.Cause(ctx) == ErrClosed {
		return nil, step, ErrClosed
	}
	b, step, err := p.skipper.read(ctx, step)
	if err != nil && context.Cause(ctx) == ErrClosed {
		err = ErrClosed
	}
	return b, step, err
}

// Resolve returns a step of the plan as its batch will have it. After [Dataset.Bucket], the plan's
// samples are buckets: Resolve replaces them by their rows, and sets Groups. It returns other steps
// unchanged. Read takes both forms.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) Resolve(ctx context.Context, step batch.Step) (batch.Step, error) {
	return p.batches.resolve(ctx, step)
}

// Sources returns the batch.Batch.Sources of a resolved step, without reading its rows: the index of
// each row's source in the mixture or concatenation. It is not a list of the [Source] values.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) Sources(ctx context.Context, step batch.Step) ([]int, error) {
	return p.reader.Sources(ctx, step.Samples)
}

// Jump tells a pipeline with a [Stream] that the loop has skipped or repeated steps: the last step that
// it got was after, and it goes on with next. [Consumed] then leaves out the skipped steps, even if they
// were read ahead.
//
// Jump only corrects those counts. It doesn't change what is read: for that, pass a position to Epochs.
// Only a program with a loader of its own calls it, since Epochs and Resume notice jumps themselves.
// It has nothing to do with the rows that a lane leaves out after a change: see Config.AllowChanges.
func (p *Pipeline) Jump(after, next batch.Step) {
	if c := p.batches.counter.Load(); c != nil {
		c.Jump(c.Position(after.Epoch, after.Index+1), c.Position(next.Epoch, next.Index))
	}
}

// DropsLast reports whether Config.DropLast is set, not whether an epoch has a short step to drop.
// If it is set, [Pipeline.Steps] is the same on all ranks. It is plumbing for trainer/loop.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) DropsLast() bool { return p.cfg.DropLast }

// AddStats adds the statistics of another loader, which calls Read, to [Pipeline.Stats]. It is plumbing
// for trainer/loop, which uses a loader of its own to call the Read of a type that embeds the Pipeline.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) AddStats(s loader.Stats) { p.loader.Add(s) }

// Buckets returns the name of the column that [Dataset.Bucket] has sorted by, not the buckets
// themselves. It returns "*" if each row's length is a given number, and "" if the data has no buckets.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) Buckets() string { return p.reader.Tokens }

// Units returns the number of samples in each shard that [Dataset.SplitShards] would keep whole. With
// these as its sizes, another process makes the same split.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) Units() ([]int, error) { return p.set.Units() }

// Snapshots returns shards.Table.Snapshot for each [Files] of the Dataset, from left to right. A
// snapshot is a list of files, not a copy of their rows or a saved position. With these in its options,
// another process reads the same files. It is plumbing: in a Go program, the Dataset keeps them itself.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) Snapshots() (all [][]byte) {
	for _, t := range p.set.Tables() {
		all = append(all, t.Snapshot())
	}
	return all
}

// Stamp returns a text that changes if one of the local files is written or replaced: see
// shards.Origin.Stamp. It is not a time. Unlike Version, it looks at each file again.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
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

// FileOf is like [Pipeline.File] for one column. In a media folder, a row may have a file for each
// column.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) FileOf(sample int, column string) string { return p.fileOf(sample, column) }

// ImageEpoch returns the number to pass as the epoch to the decoders of [Images.Decoders], where it
// seeds the crops and flips of a step. It is usually step.Epoch. After Weighted and Mix, and for a
// [Stream], it is a random number for each step, so that a repeated sample gets another crop.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) ImageEpoch(step batch.Step) int { return p.batches.imageEpoch(step) }

// Frames compares the images in one row of a batch of files, for a program that decodes them with
// [Images.Decoders]. It also warns of columns that don't follow their photo. The result is valid as
// long as the batch.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (p *Pipeline) Frames(files *batch.Batch, row int) Frames {
	if p.images == nil {
		return Frames{}
	}
	return Frames{p.images.Frames(files, row)}
}

// ImageAdvice says how to decode images faster, or returns "" unless they take most of Decode.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (s Stats) ImageAdvice() string {
	if s.Images <= s.Decode/2 {
		return ""
	}
	return "store smaller images" + imaging.LibraryAdvice()
}
