package engine

import (
	"cmp"
	"iter"
	"math"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/streamstate"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// samplingPlan determines which samples this rank reads in each step of each epoch. It computes them from the seed,
// and reads no rows. The steps of a plan never change: Resume replaces the whole plan.
//
// A step of the plan is one batch. With a Config.Accumulation of 4, the splitter turns each full optimizer step of
// the sampler into 4 such steps.
type samplingPlan struct {
	recent stepCache // caches the latest steps; used only with streams

	runState runstate.State      // the sampling order and its history, as cursors record them
	sampler  sampler.Distributed // this rank's share of the order, in optimizer steps
	batches  batch.Plan          // lists the samples of each step; its Size is this rank's batch size
	steps    int                 // batches per epoch, after Config.DropLast and Config.Accumulation
	splitter stepSplitter        // for Config.Accumulation
	stream   *streamPlan         // replaces runState if there are streams; nil otherwise

	fixedDrawQueries               // set only in the initial plan
	roundedOrders    roundedOrders // set only in the initial plan; see migrate.go

	files       fingerprint.Files // identifies the data in cursors
	filesPrefix string            // files, encoded

	// If files were appended in the middle of an epoch, this plan finishes that epoch, onlyEpoch, on the old files.
	// All other epochs use the plan withAllFiles, which is nil in the usual case.
	onlyEpoch    int
	withAllFiles *samplingPlan
}

// forEpoch returns the plan that computes the steps of epoch.
func (p *samplingPlan) forEpoch(epoch int) *samplingPlan {
	if p.withAllFiles != nil && epoch != p.onlyEpoch {
		return p.withAllFiles
	}
	return p
}

// setFingerprint sets the fingerprint that the plan's cursors record. sources is indexed by source ID.
func (p *samplingPlan) setFingerprint(c Config, set *view.Set, sources []fingerprint.Source) {
	p.files = fingerprint.Files{Sources: sources, Selection: view.HashSelection(c.Select), Meanings: set.Meanings()}
	p.files.IsCorrected = len(correction.Affecting(correction.V13, set.Corrections())) > 0
	p.filesPrefix = p.files.Prefix()
	// Without a prefix, the cursors would look like those from before the corrections. A mixture that needs no
	// correction now may need one after a resumed run has changed its length or order.
	mayBeCorrected := len(set.Corrections()) > 0 || set.HasMixture()
	if p.filesPrefix == "" && mayBeCorrected {
		p.filesPrefix = fingerprint.Unknown
	}
}

// newSamplingPlan returns the sampling plan for a new training run over dataset s.
func newSamplingPlan(c Config, s *view.Set) (*samplingPlan, error) {
	switch {
	case c.BatchSize != 0 && c.GlobalBatch != 0:
		return nil, fault.Optionf("pipeline: Config.BatchSize cannot be combined with Config.GlobalBatch; set only one of them")
	case c.BatchSize < 0 || c.BatchSize > math.MaxInt32/max(1, c.World):
		return nil, fault.Optionf("pipeline: invalid Config.BatchSize %d: must be at least 1, "+
			"and the global batch size must not exceed 2 billion", c.BatchSize)
	case c.GlobalBatch < 0:
		return nil, fault.Optionf("pipeline: invalid Config.GlobalBatch %d: must be at least 1", c.GlobalBatch)
	}
	data := c.samplingInput(s)
	if !s.HasStreams() {
		return buildPlan(c, data, runstate.New(data))
	}
	run, err := streamstate.New(streamstate.RunConfig{Data: data, DropLast: c.DropLast})
	if err != nil {
		return nil, err
	}
	return buildStreamPlan(c, data, run)
}

// checkPlanOptions validates the batch size, ranks and sampling order in c without opening any data, by building a
// sampling plan for an empty dataset.
func checkPlanOptions(c Config) error {
	c.Sampler = nil // do not call the user's function with placeholder data
	_, err := newSamplingPlan(c, new(view.Set))
	return err
}

// samplingInput bundles dataset s with the options in c that determine its sampling order.
func (c Config) samplingInput(s *view.Set) runstate.Data {
	global := cmp.Or(c.GlobalBatch, max(1, c.BatchSize)*max(1, c.World)*c.accumulationSteps())
	return runstate.Data{
		Set:         s,
		Order:       c.Order,
		Sampler:     c.Sampler,
		Global:      global,
		World:       c.World,
		Selected:    c.Select != nil,
		Accumulates: c.Accumulation > 1,
	}
}

// buildPlan builds this rank's sampling plan from the state of a new or resumed training run. The dataset must not
// contain a Stream.
func buildPlan(c Config, data runstate.Data, run runstate.State) (*samplingPlan, error) {
	order, err := run.Build(data)
	if err != nil {
		return nil, err
	}
	d := sampler.Distributed{Order: order, Rank: c.Rank, World: c.World, Seed: c.Seed, Tail: c.Tail, Global: data.Global, Data: run.Text(data.Set)}
	if err := d.Validate(); err != nil {
		return nil, err
	}
	p := &samplingPlan{runState: run, sampler: d, batches: d.Batches()}
	p.setFingerprint(c, data.Set, run.Fingerprints())
	// DropLast is applied to a copy, only to count the steps. Epoch then stops after that many.
	counted := p.batches
	counted.DropLast = c.DropLast
	p.steps = counted.Steps()
	if c.Accumulation > 1 {
		p.applyAccumulation(c)
	}
	return p, nil
}

// buildStreamPlan builds this rank's sampling plan for a new or resumed training run whose dataset contains a Stream.
func buildStreamPlan(c Config, data runstate.Data, run streamstate.Run) (*samplingPlan, error) {
	order, err := run.Order(streamstate.RunConfig{Data: data, DropLast: c.DropLast})
	if err != nil {
		return nil, err
	}
	d := sampler.Distributed{Order: order, Rank: c.Rank, World: c.World, Seed: c.Seed, Tail: c.Tail, Global: data.Global}
	if err := d.Validate(); err != nil {
		return nil, err
	}
	share := order.Deal(c.Seed, c.Rank, c.World, c.Tail) // this rank's share of the order
	p := &samplingPlan{sampler: d, batches: d.Batches(), steps: share.Steps(), stream: &streamPlan{Run: run, rank: share}}
	p.setFingerprint(c, data.Set, run.Fingerprints())
	if c.DropLast {
		p.steps = order.Len() / d.Global // counts only full steps
	}
	if c.Accumulation > 1 {
		p.applyAccumulation(c)
	}
	if data.Set.Endless() {
		const noEpochLength = 0
		p.splitter.Epoch = noEpochLength // the number of batches per epoch, as cursors record it
	}
	return p, nil
}

// HasStreams reports whether the plan reads streams. If so, a loader keeps its prefetch depth fixed.
func (p *samplingPlan) HasStreams() bool { return p.stream != nil }

// CursorAt returns the checkpoint cursor for the position after batchesDone batches of the given epoch. The cursor does
// not include the file positions of streams. Package trainer/loop calls this method and SamplerAt through an interface.
func (p *samplingPlan) CursorAt(epoch, batchesDone int) sampler.Cursor {
	p = p.forEpoch(epoch)
	c := p.sampler.Cursor(epoch, batchesDone)
	c.Order = p.filesPrefix + p.splitter.Order(c.Order) // the splitter adds the accumulation settings, if any
	return c
}

// SamplerAt returns this rank's sampler for the given epoch.
func (p *samplingPlan) SamplerAt(epoch int) sampler.Distributed { return p.forEpoch(epoch).sampler }

// Epoch yields the steps of an epoch, omitting the first skip steps.
func (p *samplingPlan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	p = p.forEpoch(epoch)
	return func(yield func(batch.Step) bool) {
		// p.batches handles neither streams nor gradient accumulation, so such steps are computed by index.
		if p.stream != nil || p.splitter.enabled() {
			steps, at := p.Indexed(epoch)
			for index := skip; index < steps; index++ {
				if !yield(at(index)) {
					return
				}
			}
			return
		}
		// In the usual case, yield the sampler's steps. Stopping at p.steps applies Config.DropLast.
		for step := range p.batches.Epoch(epoch, skip) {
			if step.Index >= p.steps || !yield(step) {
				return
			}
		}
	}
}

// Indexed returns the number of steps in epoch, and a function that computes the step at a given index. It lets the
// loader's workers compute steps in parallel.
func (p *samplingPlan) Indexed(epoch int) (steps int, at func(index int) batch.Step) {
	p = p.forEpoch(epoch)
	if p.steps == 0 {
		return 0, nil
	}
	var optimizerStepAt func(index int) batch.Step
	switch {
	case p.stream != nil:
		optimizerStepAt = func(index int) batch.Step { return p.stream.rank.Step(epoch, index) }
	case p.splitter.enabled(): // the splitter has its own sampler, which may add padding
		optimizerStepAt = p.splitter.sampler.StepAt(epoch)
	default:
		optimizerStepAt = p.sampler.StepAt(epoch)
	}
	at = optimizerStepAt
	if p.splitter.enabled() {
		at = p.splitter.newBatchLookup(optimizerStepAt)
	}
	if p.stream != nil {
		at = p.recent.wrap(at)
	}
	return p.steps, at
}

// currentPlan holds the plan of a pipeline, which Resume may replace. As a loader.Plan, it uses the plan
// that it holds when an epoch starts.
type currentPlan struct{ atomic.Pointer[samplingPlan] }

func (c *currentPlan) Epoch(epoch, skip int) iter.Seq[batch.Step] { return c.Load().Epoch(epoch, skip) }

func (c *currentPlan) Indexed(epoch int) (int, func(int) batch.Step) { return c.Load().Indexed(epoch) }
