package engine

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// StreamingAuto is the order that chooses its own number of lanes. See pipeline.StreamingAuto.
const StreamingAuto = runstate.Auto

// Config mirrors pipeline.Config, which documents the fields that both have.
type Config struct {
	BatchSize    int
	GlobalBatch  int
	Accumulation int
	Rank, World  int
	LocalRanks   int

	Order        string
	Sampler      func(shards []int) (sampler.Order, error)
	Seed         uint64
	Tail         sampler.Tail
	DropLast     bool
	Select       []int
	AllowChanges bool
	WarnResume   func(message string)
	Origins      bool

	storage.Options
	DropBad   bool
	Images    Images
	Transform func(ctx context.Context, b *batch.Batch) (*batch.Batch, error)

	Workers       int
	Prefetch      int
	PrefetchBytes int
	AutoWorkers   bool
}

// maxPrefetch is the upper limit for Config.Prefetch and Config.Workers.
const maxPrefetch = 4096

// prepare fills in defaults and validates c. The batch size, ranks and sampling order are validated separately by
// checkPlanOptions.
func (c *Config) prepare() error {
	c.Workers = cmp.Or(c.Workers, cores.RankShare(c.localRanks()))
	if c.Warn == nil {
		c.Warn = func(message string) { slog.Warn(message) }
	}
	c.Warn = dedupWarnings(c.Warn) // the same files may be opened twice, which would repeat their warnings
	if c.WarnResume != nil {
		c.WarnResume = dedupWarnings(c.WarnResume)
	}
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
	// Build a decoder only to validate the image options.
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

// accumulationSteps returns the number of gradient accumulation steps, which is at least 1.
func (c Config) accumulationSteps() int { return max(1, c.Accumulation) }

// checkAccumulation returns an error if c.Accumulation is out of range or conflicts with another option.
func (c Config) checkAccumulation() error {
	world := max(1, c.World)
	maxAccumulation := max(1, math.MaxInt32/world/max(1, c.BatchSize)) // keeps the global batch size within an int32
	switch {
	case c.Accumulation < 0 || c.Accumulation > maxAccumulation:
		return fault.Optionf("pipeline: invalid Config.Accumulation %d: must be at least 1, "+
			"and small enough that the global batch size does not exceed 2 billion", c.Accumulation)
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

// orderName returns the name of the sampling order without any suffix, such as "streaming" for "streaming:8". It
// returns "shuffled" if c.Order is empty.
func (c Config) orderName() string {
	name, _, _ := strings.Cut(cmp.Or(c.Order, "shuffled"), ":")
	return name
}

// localRanks returns the number of ranks on this machine, or 1 if that is unknown.
func (c Config) localRanks() int {
	return max(1, min(cmp.Or(c.LocalRanks, cores.LocalRanks()), c.World))
}

// warnResume reports a warning that a resumed run may lose, repeat or reorder rows. It calls c.WarnResume if that is
// set, and c.Warn otherwise.
func (c *Config) warnResume(message string) {
	if c.WarnResume == nil {
		c.Warn(message)
		return
	}
	c.WarnResume(message)
}

// dedupWarnings wraps warn so that each distinct message is reported only once. The returned function is safe for
// concurrent use.
func dedupWarnings(warn func(string)) func(string) {
	var seen once.Keys
	return func(message string) {
		seen.Do(message, func() { warn(message) })
	}
}
