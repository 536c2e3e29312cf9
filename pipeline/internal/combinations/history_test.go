package combinations

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file runs the launches of a case one after the other, and compares their steps with the reference.

type history struct {
	*trial
	upcoming    []referenceStep // the steps that are still to come
	partialStep []string        // the descriptions of the rows of the unfinished optimizer step
	past        []row           // the intact rows of all steps so far, including skipped and dropped ones
	cursor      sampler.Cursor
	last        Launch
	global      int
	midStep     bool // whether the last launch has stopped within an optimizer step

	delivered, tokens map[int]int // by index in Data.Inputs
	uncounted         bool        // whether the result of Consumed cannot be predicted
	changed, begun    bool
	isPastIncomplete  bool
}

func (r *trial) history() {
	h := &history{trial: r, global: r.Global, delivered: map[int]int{}, tokens: map[int]int{}}
	whole := true
	for i, l := range r.Launches {
		before := len(h.past)
		if h.launch(l, i == len(r.Launches)-1) {
			break
		}
		whole = whole && len(h.past) >= before
		counts["resumes"]++
		if r.Tamper > 0 && !h.midStep {
			h.tamper(i)
		}
	}
	h.checkPast(whole && !(h.changed && (h.DropLast || h.Tail == sampler.Drop)) && !(h.hasNewBatchSize && h.DropLast))
}

// fit makes a launch valid for a global batch size.
func (r *trial) fit(l Launch, global int) Launch {
	l.World = max(1, min(l.World, global))
	if l.Accum = max(1, min(l.Accum, global/l.World)); r.buckets || r.hasCustomSampler() {
		l.Accum = 1
	}
	return l
}

// launch runs one launch, and reports whether the run has ended.
func (h *history) launch(l Launch, final bool) (ended bool) {
	var ranks []*rank
	defer closeRanks(&ranks)
	l, global, hasChanges := h.resume(l, &ranks)
	first := ranks[0]
	// After a new batch size, a stream may be between two multiples of it. Accumulation then shortens the current epoch
	// to reach the next one, and skips no rows.
	mayShortenEpoch := h.streams && h.hasNewBatchSize && l.Accum > 1 && h.last.Accum == 1
	if !h.begun || hasChanges || global != h.global || mayShortenEpoch {
		h.renewReference(ranks, l, global, hasChanges)
	}
	if !h.begun {
		h.last = l
	}
	h.begun = true
	if h.midStep || first.epoch >= endEpoch(first.Pipeline) {
		l.Skip = 0
	}
	h.skipSteps(ranks, l)
	if first.Endless() && len(h.upcoming) < 16 {
		return true
	}
	p := &playback{byStep: map[position][]string{}}
	for i := range ranks {
		h.playRank(p, ranks, i, l, final)
	}
	h.midStep = p.stopped && (p.stop.Index+1)%l.Accum != 0 && p.stop.Index != first.Steps()-1
	h.checkSteps(p.byStep, l)
	if !p.stopped {
		h.passOver(epochs, 0, l)
		return true
	}
	h.cursor, h.last = h.save(p.cursors, l.OneCursor), l
	countsPrefetched := l.Wrap == "chunk" || l.Wrap == "loader" || l.LateCursor && !slices.Contains([]string{"", "cancel", "panic"}, l.Stop)
	h.uncounted = h.uncounted || h.streams && (l.OneCursor || countsPrefetched)
	h.checkConsumed()
	if !h.midStep {
		h.checkPasses(h.sources())
	}
	return false
}

func closeRanks(ranks *[]*rank) {
	all := *ranks
	*ranks = nil
	for _, k := range all {
		k.close()
	}
}

// sources returns the index in Data.Inputs of each source that Batch.Sources refers to. Only a mixture has several.
func (h *history) sources() []int {
	if !h.Data.isMixture() {
		return []int{0}
	}
	inputs, _, _ := h.weights(h.Data)
	return inputs
}

// resume opens the ranks at the saved cursor. If Resume rightly refuses the new settings, it uses those of the previous
// launch. It returns the settings in effect, and whether the mixture has changed.
func (h *history) resume(l Launch, ranks *[]*rank) (_ Launch, global int, hasChanges bool) {
	global, oldChange := h.global, h.change
	if l.Global > 0 && h.begun {
		global = l.Global
	}
	if l.Change > 0 && h.begun && h.Data.isMixture() && !h.hasCustomSampler() {
		h.change = l.Change
	}
	l, hasChanges = h.fit(l, global), h.change != oldChange
	regroupsStep := h.midStep && (l.World != h.last.World || l.Accum != h.last.Accum || global != h.global)
	err := h.start(l, global, hasChanges, ranks)
	if err == nil {
		if regroupsStep {
			fail("new settings within an optimizer step", "%+v", h.cursor)
		}
		return l, global, hasChanges && !h.midStep // within a step, Resume accepts only a change that has no effect
	}
	if mayRefuse := regroupsStep || hasChanges && h.midStep || !h.acceptsBatchSize(global); !mayRefuse {
		endIfRefused("resume", err)
	}
	counts["resumes that were refused, and repeated with the old settings"]++
	closeRanks(ranks)
	l.World, l.Accum, h.change = h.last.World, h.last.Accum, oldChange
	endIfRefused("resume with the old settings", h.start(l, h.global, false, ranks))
	return l, h.global, false
}

// acceptsBatchSize reports whether the manual promises that the run can continue with this global batch size.
func (h *history) acceptsBatchSize(global int) bool {
	if global == h.global || h.streams || len(h.upcoming) == 0 || h.upcoming[0].index == 0 {
		return true
	}
	return !h.hasStreamingOrder() && !h.buckets && h.upcoming[0].index*h.global%global == 0
}

// renewReference computes the upcoming steps at the start of the run, or after a change of the mixture or batch size.
func (h *history) renewReference(ranks []*rank, l Launch, global int, hasChanges bool) {
	first := ranks[0]
	var cursors []sampler.Cursor
	for _, k := range ranks {
		cursors = append(cursors, k.Cursor(batch.Step{Epoch: first.epoch, Index: first.skip - 1}))
	}
	h.hasNewBatchSize = h.hasNewBatchSize || global != h.global
	steps := h.reference(h.save(cursors, false), global)
	if endsEpochEarly := h.begun && len(h.upcoming) > 0 && first.epoch > h.upcoming[0].epoch && h.upcoming[0].index > 0; endsEpochEarly {
		isLastStep := h.upcoming[0].units < h.global
		if hasChanges || h.streams {
			h.uncounted, h.changed = h.uncounted || !h.streams, true
			if isLastStep {
				h.past, h.isPastIncomplete = nil, true // the rest of the epoch may count as read, or not
			}
		} else if isLastStep {
			h.passOver(first.epoch, 0, l)
		}
	}
	if keepsRows := !hasChanges && !h.streams && !h.buckets && !h.hasStreamingOrder(); h.begun && keepsRows {
		h.checkSameRows(steps, global)
	}
	h.changed = h.changed || hasChanges
	h.upcoming, h.global = steps, global
}

// checkSameRows checks that a new global batch size has not changed the sequence of the upcoming rows, except that a
// short last step may be dropped.
func (h *history) checkSameRows(steps []referenceStep, global int) {
	sequence := func(steps []referenceStep) (texts []string) {
		for _, s := range steps {
			for _, x := range s.intact {
				texts = append(texts, fmt.Sprint(s.epoch, ":", h.describe(x)))
			}
		}
		return texts
	}
	was, is := sequence(h.upcoming), sequence(steps)
	dropped, mayDrop := len(was)-len(is), h.DropLast || h.Tail == sampler.Drop
	if mayDrop && 0 < dropped && dropped < global {
		was, h.uncounted, h.past = was[dropped:], true, nil
	}
	if !slices.Equal(was, is) {
		fail("rows after a new global batch size", "%v, want %v", is, was)
	}
}

// skipSteps makes the ranks skip l.Skip optimizer steps.
func (h *history) skipSteps(ranks []*rank, l Launch) {
	if l.Skip == 0 {
		return
	}
	epoch, step := ranks[0].epoch, ranks[0].skip/l.Accum
	h.passOver(epoch, step, l)
	for len(h.upcoming) > 0 && h.upcoming[0].epoch == epoch && h.upcoming[0].index < step+l.Skip {
		h.advance()
	}
	for _, k := range ranks {
		k.skip += l.Skip * l.Accum
	}
	h.uncounted = h.uncounted || !h.streams || l.Wrap == "loader"
}

func (h *history) advance() {
	h.past, h.upcoming = append(h.past, h.upcoming[0].intact...), h.upcoming[1:]
}

// passOver advances the reference to a step. The steps before it must be ones that an epoch's end may omit.
func (h *history) passOver(epoch, index int, l Launch) {
	for len(h.upcoming) > 0 && (h.upcoming[0].epoch < epoch || h.upcoming[0].epoch == epoch && h.upcoming[0].index < index) {
		s := h.upcoming[0]
		if s.units == h.global || !h.DropLast && (h.Tail != sampler.Drop || s.units >= max(l.World, h.last.World)) {
			fail("a step is missing", "epoch %d, step %d with %d samples; the run is at epoch %d, step %d", s.epoch, s.index, s.units, epoch, index)
		}
		h.uncounted = h.uncounted || !h.streams
		h.advance()
	}
}

// start opens and resumes the ranks of a launch. It returns the error of Resume.
func (h *history) start(l Launch, global int, allowChanges bool, ranks *[]*rank) error {
	for i := range l.World {
		k := h.openRank(l, global, i, allowChanges)
		*ranks = append(*ranks, k)
		if l.Warm != 0 {
			from, n := h.cursor, 0
			if l.Warm < 0 {
				from = sampler.Cursor{}
			}
			for _, err := range k.From(context.Background(), from, endEpoch(k.Pipeline)) {
				if n++; err != nil || n >= max(l.Warm, -l.Warm) {
					break
				}
			}
		}
		var err error
		if k.epoch, k.skip, err = k.Resume(h.cursor); err != nil {
			return err
		}
	}
	return nil
}

func (h *history) save(cursors []sampler.Cursor, one bool) sampler.Cursor {
	for i := range cursors {
		cursors[i] = throughJSON(cursors[i])
	}
	if one || !h.streams {
		return cursors[0]
	}
	c, err := pipeline.JoinCursors(cursors...)
	endIfRefused("join", err)
	return throughJSON(c)
}

func throughJSON(c sampler.Cursor) (back sampler.Cursor) {
	text, err := json.Marshal(c)
	must(err)
	must(json.Unmarshal(text, &back))
	return back
}
