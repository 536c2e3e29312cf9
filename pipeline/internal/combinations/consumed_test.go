package combinations

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/pipeline"
)

// This file checks what a run has read so far: the result of pipeline.Consumed, and that no row has come too early or
// too late.

// checkConsumed compares Consumed with the rows that the loops have received.
func (h *history) checkConsumed() {
	all, err := pipeline.Consumed(h.cursor)
	if h.uncounted || h.buckets || h.mayFail() || h.Transform == "filter" || h.Transform == "repeat" {
		return
	}
	if err != nil && strings.Contains(err.Error(), "cannot compute the number of consumed rows for a custom sampler") {
		return
	}
	endIfRefused("consumed", err)
	if !h.Data.isMixture() && len(all) > 1 {
		return
	}
	if h.hasCustomSampler() && len(all) == 1 { // the cursor knows no sources, so there is one total
		if total := intmath.Sum(slices.Collect(maps.Values(h.delivered))); all[0].Rows != -1 && all[0].Rows != total {
			fail("Consumed", "%+v, want %d rows", all, total)
		}
		return
	}
	for i, c := range all {
		if c.Name != "" {
			i = int(c.Name[1] - '0')
		}
		if c.Rows != -1 && c.Rows != h.delivered[i] || c.Packed && c.Tokens != -1 && c.Tokens != h.tokens[i] {
			fail("Consumed", "%+v, want rows %v, tokens %v", all, h.delivered, h.tokens)
		}
		if h.Data.isMixture() && !h.streams && c.Rows != -1 && c.Passes != -1 && i < len(h.Data.Inputs) {
			if m := h.model(h.Data.Inputs[i], false); m.exact && m.n > 0 && c.Passes != c.Rows/m.n {
				fail("Consumed.Passes", "%+v, but source %d has %d rows", all, i, m.n)
			}
		}
	}
	counts["checks of Consumed"]++
}

// checkPasses checks that no token is missing from the passes over a stream that Consumed calls complete.
func (h *history) checkPasses(inputs []int) {
	all, err := pipeline.Consumed(h.cursor)
	if err != nil || !h.streams || h.isPastIncomplete {
		return
	}
	have := map[int]bool{}
	for _, x := range h.past {
		for _, token := range x.tokens {
			have[token] = true
		}
	}
	for i, k := range inputs {
		n := h.Data
		if n.isMixture() {
			n = n.Inputs[k]
		}
		if at := slices.IndexFunc(all, func(c pipeline.Consumption) bool { return c.Name == fmt.Sprint("s", k) }); at >= 0 {
			i = at
		}
		if !n.any(func(n *Node) bool { return strings.HasPrefix(n.Op, "stream") && n.Seed > 0 }) {
			continue
		}
		for pass := range all[i].Passes {
			for key := range h.model(n, false).allowed {
				if !h.packed && len(document(key/100).Tokens) > 0 && !have[pass*perPass+key+1] || h.packed && !have[pass*perPass+key] {
					fail("a stream has lost a row", "%d of pass %d; %+v", key, pass, all)
				}
			}
			counts["complete passes over streams"]++
		}
	}
}

// checkPast checks that a source of a mixture repeats no row early, and that a stream repeats no token in a pass.
func (h *history) checkPast(whole bool) {
	times := map[int]int{}
	for _, x := range h.past {
		for _, token := range x.tokens {
			stamped := h.Data.any(func(n *Node) bool {
				return strings.HasPrefix(n.Op, "stream") && n.Seed > 0 && n.Leaf == token%perPass/10000-1
			})
			if times[token]++; stamped && times[token] > 1 {
				fail("a stream repeats a token in a pass", "%d", token)
			}
		}
	}
	if !h.Data.isMixture() || !whole || h.repeatsLeaf || h.streams || h.hasCustomSampler() || h.hasStreamingOrder() {
		return
	}
	clear(times)
	for _, key := range rowKeys(h.past) {
		times[key]++
	}
	for i, k := range h.Data.Inputs {
		if m := h.model(k, false); m.exact {
			var n []int
			for key := range m.allowed {
				n = append(n, times[key])
			}
			if slices.Max(n)-slices.Min(n) > 1 {
				fail("a source repeats a row early", "source %d: %v", i, times)
			}
		}
	}
}
