package train

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
)

// imagePipeline loads batches from a dataset with "image" and "label" columns.
type imagePipeline struct {
	*engine.Pipeline
	imageSet
	selectedRows []int // maps sample indices to dataset rows; nil if all rows are used
	labelMap     []int // maps this dataset's class indices to the training set's; nil if no mapping is needed
	upright      bool  // whether EXIF orientation is applied
	skipBad      int   // the value of --skip-bad

	mu  sync.Mutex
	bad map[int]bool // unreadable samples that were skipped; guarded by mu
}

// testBatchSize is the per-rank batch size for evaluation.
const testBatchSize = 250

// openData opens the training and test pipelines for the given rank and world size.
func (o *options) openData(ctx context.Context, rank, world int, alloc batch.Allocator) (train, test *imagePipeline, err error) {
	cfg := engine.Config{Rank: rank, World: world, LocalRanks: o.localRanks, Options: o.input.Options}
	cfg.Columns, cfg.Alloc = []string{"image", "label"}, alloc
	testCfg := cfg
	testCfg.Order = "sequential"
	testCfg.BatchSize = testBatchSize
	testCfg.Tail = sampler.Uneven
	cfg.GlobalBatch, cfg.Seed = o.globalBatch, o.seed
	cfg.DropLast, cfg.AllowChanges = o.dropLast, o.allowChanges
	cfg.Order = o.order
	if o.lanes > 0 {
		cfg.Order = fmt.Sprintf("%s:%d", o.order, o.lanes)
	}
	if cfg.Tail, err = sampler.ParseTail(o.tail); err != nil {
		return nil, nil, err
	}
	if o.datasets.usesHoldout() {
		cfg.Select, testCfg.Select = holdoutRows(o.datasets.train.rows, o.holdout)
		testCfg.Warn = ignoreWarning // the training pipeline already warns about the same files
		if isShardAware(o.order) && !o.dataRules.keepsHoldoutUnsorted {
			slices.Sort(cfg.Select)
			slices.Sort(testCfg.Select)
		}
	}
	trainSet, testSet := o.transformedSets()
	if train, err = o.openImages(ctx, trainSet, cfg); err != nil {
		return nil, nil, err
	}
	if o.dropLast && train.Steps() == 0 {
		err = fmt.Errorf("--drop-last would drop all %d training samples, which do not fill one batch of %d; "+
			"reduce --global-batch, or omit --drop-last", train.Len(), o.globalBatch)
		return nil, nil, errors.Join(err, train.Close())
	}
	if test, err = o.openImages(ctx, testSet, testCfg); err != nil {
		return nil, nil, errors.Join(err, train.Close())
	}
	// Each dataset numbers its classes independently, and the test set may lack some classes.
	hasUnknownClass := slices.ContainsFunc(test.classes, func(name string) bool { return !slices.Contains(train.classes, name) })
	if train.classes != nil && !slices.Equal(train.classes, test.classes) && !hasUnknownClass {
		for _, name := range test.classes {
			test.labelMap = append(test.labelMap, slices.Index(train.classes, name))
		}
	}
	return train, test, nil
}

func (o *options) openImages(ctx context.Context, set imageSet, cfg engine.Config) (_ *imagePipeline, err error) {
	i := &imagePipeline{imageSet: set, selectedRows: cfg.Select, upright: !o.dataRules.ignoresOrientation, skipBad: o.input.SkipBad, bad: map[int]bool{}}
	defer cli.ShowProgress(o.cmd, &cfg.Options)()
	cfg.Skipped = func(err error) {
		if bad, ok := errors.AsType[*batch.SampleError](err); ok {
			i.mu.Lock()
			i.bad[bad.Sample] = true
			i.mu.Unlock()
			err = i.annotateError(ctx, bad)
		}
		cli.Logf("skipping %s", cli.TranslateMessage(o.cmd, err.Error()))
	}
	cfg.Images = set.decoding
	if !i.upright && cfg.Images.Width > 0 {
		// A pipeline always applies the EXIF orientation, so decode in a transform.
		d, err := cfg.Images.Decoder(0)
		if err != nil {
			return nil, err
		}
		d.Column = "image"
		d.Upright = false
		d.Alloc = cfg.Alloc
		cfg.Images = engine.Images{Encoded: true}
		cfg.Alloc = nil
		cfg.Transform = d.Batches(runtime.GOMAXPROCS(0))
	}
	cfg.Split = set.split
	i.Pipeline, err = engine.Open(ctx, set.path, cfg)
	return i, err
}

// Classes hides the pipeline's class names from loop.Run, because Read renumbers the test labels itself.
func (i *imagePipeline) Classes() map[string][]string { return nil }

// Read reads a batch and maps its labels to the training set's class indices. Errors about unreadable images suggest
// a flag that may fix the problem.
func (i *imagePipeline) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, err := i.Pipeline.Read(ctx, step)
	if bad, ok := errors.AsType[*batch.SampleError](err); ok {
		err = i.annotateError(ctx, bad)
		if i.skipBad > 0 && len(i.badSamples()) == i.skipBad {
			err = badSampleLimitError(i.skipBad, err)
		}
	}
	if err != nil || i.labelMap == nil {
		return b, err
	}
	switch c := b.Column("label"); c.Type {
	case batch.Uint8:
		err = remapLabels(batch.View[uint8](c), i.labelMap)
	case batch.Int32:
		err = remapLabels(batch.View[int32](c), i.labelMap)
	default:
		err = remapLabels(batch.View[int64](c), i.labelMap)
	}
	if err != nil {
		b.Release()
		return nil, fmt.Errorf("%s: %w", i.path, err)
	}
	return b, nil
}

func remapLabels[T uint8 | int32 | int64](labels []T, labelMap []int) error {
	for k, label := range labels {
		if label < 0 || int(label) >= len(labelMap) || int(T(labelMap[label])) != labelMap[label] {
			return fmt.Errorf("test label %d cannot be matched to a training class; "+
				"use the same classes in the training and test datasets", label)
		}
		labels[k] = T(labelMap[label])
	}
	return nil
}

// annotateError returns a user-facing error for an unreadable image. It adds the dataset path and row number, and
// suggests --skip-bad or --image-size where appropriate.
func (i *imagePipeline) annotateError(ctx context.Context, bad *batch.SampleError) error {
	err, row := bad.Err, bad.Sample
	if i.selectedRows != nil {
		row = i.selectedRows[row]
	}
	if i.skipBad == 0 {
		err = suggestSkipBad(err)
	}
	if want := i.decoding; want.Crop == "none" {
		size, sizeErr := imageSizeAt(ctx, i.Table(), row, i.upright)
		if sizeErr == nil && (size.X != want.Width || size.Y != want.Height) {
			err = fmt.Errorf("image size %d×%d does not match the size of the first image, %d×%d; "+
				"use --image-size to resize all images", size.X, size.Y, want.Width, want.Height)
		}
	}
	return input.RowError(i.Table(), i.path, row, err)
}

// badSamples returns the indices of the unreadable samples that this rank has skipped so far.
func (i *imagePipeline) badSamples() []int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Collect(maps.Keys(i.bad))
}

// checkBadSampleLimit returns an error on every rank if the number of distinct unreadable samples across all ranks
// exceeds --skip-bad. Counting globally makes the outcome independent of the world size.
func (o *options) checkBadSampleLimit(ctx context.Context, group trainer.AllGatherer, sets ...*imagePipeline) error {
	if o.input.SkipBad == 0 {
		return nil
	}
	n := 0
	for _, set := range sets {
		all, err := trainer.Gather(ctx, group, set.badSamples())
		if err != nil {
			return err
		}
		samples := slices.Concat(all...)
		slices.Sort(samples)
		n += len(slices.Compact(samples))
	}
	if n > o.input.SkipBad {
		return badSampleLimitError(o.input.SkipBad, fmt.Errorf("%d samples could not be read in total, counting all training processes", n))
	}
	return nil
}

// suggestSkipBad adds a hint about --skip-bad to an image read error, unless the error is transient or was caused by
// an invalid option.
func suggestSkipBad(err error) error {
	if fault.IsTransient(err) || fault.KindOf(err) == fault.BadOption {
		return err
	}
	return fmt.Errorf("%w; use --skip-bad N to skip up to N unreadable images", err)
}

func badSampleLimitError(limit int, err error) error {
	return fmt.Errorf("the number of unreadable samples exceeds --skip-bad %d: %w; run shardfeed verify to list the bad files", limit, err)
}

// isShardAware reports whether the named sampling order depends on shard boundaries.
func isShardAware(order string) bool {
	name, _, _ := strings.Cut(order, ":")
	return name == "interleaved" || name == "lanes" || name == "streaming"
}
