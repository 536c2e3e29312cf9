package combinations

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file makes the reference for a history: a run on one rank, with one worker and no wrappers. It checks that run
// against the model.

const epochs = 3

const endlessSteps = 40

type referenceStep struct {
	epoch, index int
	rows         []row // after replacements
	intact       []row
	units        int // fewer than the global batch in a partial step
}

func endEpoch(p *pipeline.Pipeline) int {
	if p.Endless() {
		return 1
	}
	return epochs
}

// reference returns the steps from a cursor on.
func (r *trial) reference(from sampler.Cursor, global int) (steps []referenceStep) {
	all, length := r.readAlone(from, global, true)
	if want := r.model(r.Data, false).n; !r.streams && !r.hasCustomSampler() && length != want {
		fail("Len", "%d, want %d", length, want)
	}
	for _, s := range all {
		units := min(global, length-s.Index*global)
		if r.streams && r.hasNewBatchSize { // an epoch then continues from a position that is not a multiple of the size
			units = len(s.rows)
		}
		if !r.buckets && len(s.rows) != units {
			fail("size of a step", "%+v with global batch %d of %d", s.Step, global, length)
		}
		steps = append(steps, referenceStep{s.Epoch, s.Index, s.rows, s.rows, units})
	}
	r.checkEpochs(all)
	isWholeRun := !r.streams && len(all) > 0 && all[0].Epoch == 0 && all[0].Index == 0
	if isWholeRun {
		r.checkEpochsDiffer(all)
		r.checkShares(r.Data, all)
	}
	if r.mayFail() && !r.DropBad {
		replaced, _ := r.readAlone(from, global, false)
		r.checkReplacements(all, replaced)
		if isWholeRun {
			r.checkNextRowReplaces(all, replaced)
		}
		for i, s := range replaced {
			steps[i].rows = s.rows
		}
	}
	return steps
}

// readAlone reads the steps from a cursor on, and returns them with the length of an epoch. If intact is set, no row
// fails. Otherwise bad rows are replaced, but the transform changes nothing else.
func (r *trial) readAlone(from sampler.Cursor, global int, intact bool) (all []observation, length int) {
	cfg := r.config(Launch{Workers: 1}, global, 0, intact)
	cfg.DropLast = cfg.DropLast && r.streams // it shortens the epochs of a stream
	if cfg.Transform != nil {
		cfg.Transform = r.transform("")
	}
	p, err := r.open(cfg, intact)
	endIfRefused("open reference", err)
	defer p.Close()
	if intact {
		from = r.forIntactFiles(from)
	}
	for b, err := range p.From(context.Background(), from, endEpoch(p)) {
		endIfRefused("read reference", err)
		s := r.observe(b, intact)
		if s.problem != nil {
			panic(*s.problem)
		}
		if all = append(all, s); p.Endless() && len(all) == endlessSteps {
			break
		}
	}
	if r.hasCustomSampler() {
		return all, p.Sampler().Order.Len()
	}
	return all, p.Len()
}

// checkEpochs compares the rows of each epoch with the model.
func (r *trial) checkEpochs(all []observation) {
	m, byEpoch := r.model(r.Data, false), map[int][]int{}
	for _, s := range all {
		byEpoch[s.Epoch] = append(byEpoch[s.Epoch], rowKeys(s.rows)...)
	}
	for epoch, got := range byEpoch {
		if i := slices.IndexFunc(got, func(key int) bool { return !m.allowed[key] }); i >= 0 {
			fail("foreign row", "%d in epoch %d", got[i], epoch)
		}
		if !m.exact || r.hasCustomSampler() {
			continue
		}
		missing, extra := difference(slices.Concat(m.units...), got)
		if isWhole := epoch > all[0].Epoch || all[0].Index == 0; len(extra) > 0 || isWhole && len(missing) > 0 {
			fail("each row once", "epoch %d: missing %v, extra %v", epoch, missing, extra)
		}
		if r.Order == "sequential" && !slices.Equal(got, slices.Concat(m.units...)[len(missing):]) {
			fail("sequential order", "epoch %d: got %v, want the end of %v", epoch, got, m.units)
		}
	}
}

// checkReplacements checks that exactly the bad rows were replaced, and only by good rows that the dataset allows.
func (r *trial) checkReplacements(intact, replaced []observation) {
	if len(replaced) != len(intact) {
		fail("steps with replacements", "%d, want %d", len(replaced), len(intact))
	}
	allowed := r.model(r.Data, false).allowed
	for i, s := range replaced {
		was := intact[i].rows
		if slices.ContainsFunc(rowKeys(s.rows), func(key int) bool { return !allowed[key] }) || slices.ContainsFunc(s.rows, r.bad) {
			fail("replacement not allowed", "%v replaces %v", s.rows, was)
		}
		mayShrink := r.buckets && slices.ContainsFunc(was, r.bad)
		if !mayShrink && !slices.EqualFunc(was, s.rows, func(was, is row) bool { return r.bad(was) || r.describe(was) == r.describe(is) }) {
			fail("a good row was replaced", "%v became %v", was, s.rows)
		}
	}
}

// describe returns a text that is equal for equal rows.
func (r *trial) describe(x row) string {
	if r.streams {
		x.sample = 0
	}
	return fmt.Sprintf("%d#%d@%d%v", x.id, x.sample, x.source, x.tokens)
}

// expected describes what the real run makes of the rows of a step.
func (r *trial) expected(rows []row) (texts []string) {
	for _, x := range rows {
		switch {
		case r.DropBad && r.bad(x):
			texts = append(texts, fmt.Sprint("dropped#", x.sample))
		case r.Transform == "filter" && isFilteredOut(x.id):
		case r.Transform == "repeat":
			texts = append(texts, r.describe(x), r.describe(x))
		default:
			texts = append(texts, r.describe(x))
		}
	}
	return texts
}

// describeBatch describes a batch as expected does.
func (r *trial) describeBatch(s observation) (texts []string) {
	for _, x := range s.rows {
		texts = append(texts, r.describe(x))
	}
	for _, sample := range s.dropped {
		texts = append(texts, fmt.Sprint("dropped#", sample))
	}
	return texts
}
