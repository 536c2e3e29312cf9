package combinations

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file collects the batches of all ranks in one launch, and compares each optimizer step with the reference.

type position struct{ epoch, index int }

func (p position) compare(q position) int { return cmp.Or(p.epoch-q.epoch, p.index-q.index) }

// playback is what the ranks of one launch have delivered. They run one after the other, and rank 0 decides where all stop.
type playback struct {
	byStep  map[position][]string // the descriptions of the rows, by optimizer step
	cursors []sampler.Cursor
	stopped bool
	stop    batch.Step // the last step of rank 0
}

// playRank runs rank i, and adds its batches and its cursor to p.
func (h *history) playRank(p *playback, ranks []*rank, i int, l Launch, final bool) {
	k, steps := ranks[i], ranks[i].Steps()
	mustBeEven := h.Tail != sampler.Uneven || h.DropLast || l.Accum > 1
	if most := ranks[0].Steps(); !k.Endless() && (steps > most || steps < most && mustBeEven) {
		fail("ranks have different numbers of steps", "rank %d has %d, rank 0 has %d", i, steps, most)
	}
	next := position{k.epoch, k.skip}
	if next.index >= steps {
		next = position{k.epoch + 1, 0}
	}
	if p.stopped && (steps == 0 || next.compare(position{p.stop.Epoch, p.stop.Index}) > 0) {
		p.cursors = append(p.cursors, k.Cursor(p.stop))
		return
	}
	isLast := func(batches int, s observation) bool {
		if i > 0 {
			return p.stopped && s.Epoch == p.stop.Epoch && s.Index == min(p.stop.Index, steps-1)
		}
		endsStep := (s.Index+1)%l.Accum == 0 || s.Index == steps-1
		return (!final || k.Endless()) && batches > l.Batches && (endsStep || l.MidStep && !final)
	}
	all, saved, hasStopped := h.play(k, l, h.cursor, isLast)
	if i == 0 && hasStopped {
		p.stopped, p.stop = true, all[len(all)-1].Step
	}
	if p.stopped && p.stop.Index >= steps {
		saved = k.Cursor(p.stop)
	}
	p.cursors = append(p.cursors, saved)
	for _, s := range all {
		if (position{s.Epoch, s.Index}) != next {
			fail("batch out of sequence", "rank %d got %+v, want %v; Steps is %d", i, s.Step, next, steps)
		}
		if next.index++; next.index == steps {
			next = position{next.epoch + 1, 0}
		}
		at := position{s.Epoch, s.Index / l.Accum}
		p.byStep[at] = append(p.byStep[at], h.describeBatch(s)...)
		h.countBatch(s)
	}
	if !p.stopped && steps > 0 && next.epoch < epochs {
		fail("the loop ended early", "rank %d is at %v; Steps is %d", i, next, steps)
	}
}

func (h *history) countBatch(s observation) {
	if len(s.Samples) == 0 && !h.DropBad && h.Transform != "filter" {
		fail("empty batch", "%+v", s.Step)
	}
	if len(s.dropped) > 0 && !h.hasWarned("skipping ", "dropping the ") {
		fail("no warning about a bad row", "%+v has dropped %v", s.Step, s.dropped)
	}
	sources := h.sources()
	for _, x := range s.rows {
		source := sources[0]
		if h.Data.isMixture() {
			source = sources[x.source]
		}
		h.delivered[source]++
		h.tokens[source] += len(x.tokens)
	}
	counts["batches"]++
}

// hasWarned reports whether a warning so far starts with one of the prefixes.
func (r *trial) hasWarned(prefixes ...string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.warnings, func(warning string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(warning, prefix) })
	})
}

// checkSteps compares the rows of each optimizer step, from all ranks, with the reference.
func (h *history) checkSteps(byStep map[position][]string, l Launch) {
	order := slices.SortedFunc(maps.Keys(byStep), position.compare)
	for n, at := range order {
		h.passOver(at.epoch, at.index, l)
		if len(h.upcoming) == 0 || (position{h.upcoming[0].epoch, h.upcoming[0].index}) != at {
			fail("a step is repeated", "%v", at)
		}
		if h.partialStep = append(h.partialStep, byStep[at]...); h.midStep && n == len(order)-1 {
			return
		}
		s := h.upcoming[0]
		isShort := s.units < h.global
		mayMiss := 0
		if isShort && h.Tail == sampler.Drop {
			mayMiss, h.uncounted = h.droppedTail(s, l), h.uncounted || !h.streams
		}
		if missing, extra := difference(h.expected(s.rows), h.partialStep); len(extra) > 0 || len(missing) > mayMiss {
			fail("rows of a step with the transform "+h.Transform, "%v on %d ranks: missing %v, extra %v of %v", at, l.World, missing, extra, h.expected(s.rows))
		}
		if h.DropLast && isShort && (h.Tail != sampler.Pad || s.units+l.World <= h.global) {
			fail("DropLast kept a short step", "%v has %d of %d samples", at, s.units, h.global)
		}
		h.partialStep = nil
		h.advance()
	}
}

// droppedTail returns how many rows of a short last step the tail sampler.Drop may omit.
func (h *history) droppedTail(s referenceStep, l Launch) int {
	samples := s.units % l.World
	if h.streams {
		samples = l.World + h.global%l.World
	}
	switch {
	case h.buckets && samples > 0: // a sample has any number of rows
		return 2 * len(s.rows)
	case h.Transform == "repeat":
		return 2 * samples
	}
	return samples
}
