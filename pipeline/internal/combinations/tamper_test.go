package combinations

import (
	"context"
	"math/rand/v2"
	"reflect"
	"slices"
)

// This file loads a cursor into slightly different pipelines. Each must refuse the cursor, or deliver the same rows.

func (h *history) tamper(launch int) {
	random := rng(h.Tamper + 1000*launch)
	for range 4 {
		other := &trial{Case: clone(h.Case), change: h.change}
		n, what := other.changeSomething(random, h.buckets)
		// AllowChanges must not permit a change outside the outermost mixture, except of the packing.
		top := other.Data
		for top.Op == "pack" || top.Op == "bucket" { // these apply to each source of a mixture
			top = top.Inputs[0]
		}
		isPermitted := n == top && n.isMixture() || what == "leaf" || (h.streams || h.packed) && what == "group"
		h.checkRefusedOrSame(other, what, !isPermitted && random.IntN(2) == 0)
	}
	h.resumeOnEditedFiles(pick(random, "rewritten", "renamed", "added"))
}

// changeSomething changes a setting of the case or its node n, and returns what it has changed.
func (r *trial) changeSomething(random *rand.Rand, hasBuckets bool) (n *Node, what string) {
	var nodes []*Node
	r.Data.any(func(n *Node) bool { nodes = append(nodes, n); return false })
	n = pick(random, nodes...)
	switch k := random.IntN(12); {
	case k == 0:
		what, r.Order = "order", pick(random, "", "sequential", "torch", "interleaved", "interleaved:2", "streaming", "streaming:2")
	case k == 1:
		what, r.Seed = "seed", r.Seed+1
	case k == 2:
		what, r.Group = "group", r.Group+pick(random, 1, 3, 6)
	case k == 3 && hasBuckets:
		what, r.PadMultiple, r.MaxLength = "padding of buckets", pick(random, 0, 2, 4), pick(random, 0, 3, 8)
	case n.Inputs == nil && !n.has("stream"):
		what, n.Leaf = "leaf", (n.Leaf+1)%len(leafFiles)
	case n.Inputs == nil:
		what, n.M = "window", n.M+5
	case k < 6 && n.isJoin():
		what, n.Inputs[0], n.Inputs[len(n.Inputs)-1] = "swap in "+n.Op, n.Inputs[len(n.Inputs)-1], n.Inputs[0]
	case k < 8 && (n.isMixture() || n.Op == "weighted"):
		what, n.N = "length of "+n.Op, n.N+1
	default:
		what, n.Seed = "seed of "+n.Op, n.Seed+1+random.IntN(2)
	}
	return n, what
}

// checkRefusedOrSame loads the cursor into the pipeline of another case. It returns the error if that is refused.
func (h *history) checkRefusedOrSame(other *trial, what string, allowChanges bool) error {
	defer func() {
		if p := recover(); p != nil && reflect.TypeOf(p) != reflect.TypeFor[refusal]() {
			panic(p)
		}
	}()
	other.normalize()
	other.model(other.Data, false)
	cfg := other.config(Launch{Workers: 1}, h.global, 0, true)
	// With Config.Select, a cursor identifies custom data only by the selection.
	selected := h.config(Launch{Workers: 1}, h.global, 0, true).Select
	hasFingerprint := !h.Data.has("own") && !h.Data.has("structs") && !h.Data.has("imagesbad")
	if what == "leaf" && selected != nil && slices.Equal(selected, cfg.Select) && !hasFingerprint {
		return nil
	}
	cfg.DropLast, cfg.AllowChanges = cfg.DropLast && h.streams, allowChanges
	p, err := other.open(cfg, true)
	if err != nil {
		return err
	}
	defer p.Close()
	steps := 0
	for b, err := range p.From(context.Background(), h.forIntactFiles(h.cursor), endEpoch(p)) {
		if err != nil {
			counts["changed pipelines that refused the cursor"]++
			return err
		}
		at := slices.IndexFunc(h.upcoming, func(s referenceStep) bool { return s.epoch == b.Epoch && s.index == b.Index })
		if steps++; at < 0 || steps > 12 {
			break
		}
		if want, got := rowKeys(h.upcoming[at].intact), rowKeys(rowsOf(b, h.packed)); !slices.Equal(want, got) {
			fail("Resume accepts another "+what, "%+v has %v, want %v; AllowChanges is %v\n%v\n%+v", b.Step, got, want, allowChanges, other.Case, h.cursor)
		}
	}
	return nil
}
