package combinations

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file makes a random case from a seed.

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func rng(seed int) *rand.Rand { return rand.New(rand.NewPCG(uint64(seed), 14)) }

type generator struct {
	*rand.Rand
	leaves    []int    // the leaves in the order of their use
	used      int      // the number of leaves used so far
	previous  *Node    // the last new leaf
	leafKinds []string // the choices for the Op of a leaf
}

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func generate(seed int) Case {
	r := rng(seed)
	g := &generator{Rand: r, leaves: r.Perm(len(leafFiles)), leafKinds: []string{"own", "own", "structs"}}
	if g.leaves[0] < 3 && !g.oneIn(3) { // mostly start with a larger leaf
		i := slices.Index(g.leaves, 7+r.IntN(4))
		g.leaves[0], g.leaves[i] = g.leaves[i], g.leaves[0]
	}
	grouping, hasStreams := pick(r, "", "", "", "pack", "bucket", "bucketby"), g.oneIn(6)
	if hasStreams && grouping != "pack" {
		grouping = pick(r, "", "", "pack")
	}
	switch r.IntN(20) { // files cost far more time than rows in memory
	case 0, 1, 2, 3:
		g.leafKinds = []string{"own", "structs", "jsonl", "parquet", "parquet", "shards", "shards", "torn", "lost", "lost"}
	case 4: // these two have other columns, so they can only be joined with their own kind
		g.leafKinds, grouping, hasStreams = []string{"csv", "csvtorn"}, "", false
	case 5:
		g.leafKinds, grouping, hasStreams = []string{"images", "imagesbad"}, "", false
	}
	c := g.settings(grouping, hasStreams)
	if hasStreams {
		c.Data = g.streamTree(grouping)
	} else if c.Data = g.tree(pick(r, 0, 1, 1, 2, 2, 3), grouping); g.oneIn(8) {
		c.Data = &Node{Op: "configselect", Seed: r.IntN(50), Inputs: []*Node{c.Data}}
	}
	if c.Results && !g.oneIn(8) {
		g.suitResults(&c, grouping)
	}
	for range 1 + r.IntN(4) {
		c.Launches = append(c.Launches, g.launch())
	}
	return c
}

func (g *generator) leaf(op string) *Node {
	mayRepeat := g.previous != nil && !g.previous.has("stream") && !strings.HasPrefix(op, "stream")
	if mayRepeat && g.oneIn(6) {
		return &Node{Op: g.previous.Op, Leaf: g.previous.Leaf}
	}
	g.previous = &Node{Op: op, Leaf: g.leaves[g.used%len(g.leaves)]}
	g.used++
	return g.previous
}

// tree returns a dataset without streams. If grouping is not empty, that operation occurs once above each leaf.
func (g *generator) tree(depth int, grouping string) *Node {
	if g.used > 5 {
		depth = 0
	}
	if grouping != "" && (depth == 0 || g.oneIn(2)) {
		n := &Node{Op: grouping, Seed: g.IntN(3), Inputs: []*Node{g.tree(max(0, depth-g.IntN(2)), "")}}
		if grouping == "bucketby" && n.any(func(n *Node) bool { return n.isMixture() || n.Op == "weighted" }) {
			n.Op = "bucket"
		}
		return n
	}
	if depth == 0 {
		return g.leaf(pick(g.Rand, g.leafKinds...))
	}
	op := pick(g.Rand, "select", "permute", "split", "splitshards", "weighted", "concat", "concat", "mix", "named")
	n := &Node{Op: op, Seed: g.IntN(50), Inputs: []*Node{g.tree(depth-1, grouping)}}
	hasShards := slices.Contains(g.leafKinds, "shards") && (n.Inputs[0].Inputs == nil || g.oneIn(2))
	if op == "splitshards" && !hasShards {
		n.Op = "split"
	}
	if n.isJoin() {
		for range 1 + g.IntN(2) {
			n.Inputs = append(n.Inputs, g.tree(g.IntN(depth), grouping))
		}
	}
	if n.isMixture() || op == "weighted" {
		n.N = g.IntN(2) * g.IntN(40)
	}
	return n
}

// streamTree returns a stream, or a mixture that contains one.
func (g *generator) streamTree(grouping string) *Node {
	if g.oneIn(2) {
		return g.stream(grouping)
	}
	n := &Node{Op: pick(g.Rand, "mix", "named"), Seed: g.IntN(50), N: g.IntN(2) * g.IntN(40), Inputs: []*Node{g.stream(grouping)}}
	for range 1 + g.IntN(2) {
		if g.oneIn(2) {
			n.Inputs = append(n.Inputs, g.stream(grouping))
		} else {
			n.Inputs = slices.Insert(n.Inputs, g.IntN(2), g.tree(g.IntN(2), grouping))
		}
	}
	return n
}

func (g *generator) stream(grouping string) *Node {
	n := g.leaf(pick(g.Rand, "stream", "stream", "streamshards", "streamtorn", "streamparquet"))
	n.Seed, n.N, n.M = g.IntN(6), g.IntN(2)*g.IntN(40), g.IntN(30)
	if grouping == "pack" {
		return &Node{Op: grouping, Inputs: []*Node{n}}
	}
	return n
}

// settings returns a case without its dataset and launches.
func (g *generator) settings(grouping string, hasStreams bool) Case {
	r := g.Rand
	c := Case{
		Seed: r.IntN(5), Global: pick(r, 1, 2, 3, 4, 4, 5, 6, 6, 7, 8, 8, 12, 13), Tail: sampler.Tail(r.IntN(3)), DropLast: g.oneIn(4),
		Group: r.IntN(48), Origins: g.oneIn(2), Nulls: g.oneIn(3), Pad: g.oneIn(3), New: g.oneIn(2), SourceLimit: g.oneIn(2),
		Results: !hasStreams && g.oneIn(6),
	}
	c.Order = pick(r, "", "", "", "sequential", "sequential", "torch", "interleaved", "interleaved:2", "streaming", "streaming:2",
		"streaming:auto", "streaming:auto", "custom:weighted", "custom:subset", "custom:exclude")
	if hasStreams && !g.oneIn(20) {
		c.Order = pick(r, "", "", "sequential")
	}
	if g.oneIn(2) {
		c.Transform = pick(r, "same", "copy", "filter", "reverse", "repeat", "structs", "inplace")
	}
	if g.oneIn(2) {
		c.BadRead, c.BadTransform = pick(r, 0, 2, 3, 6), pick(r, 0, 0, 2, 5)
	}
	canDrop := !hasStreams && grouping != "pack"
	c.DropBad = g.oneIn(2) && (canDrop || g.oneIn(20))
	if g.oneIn(3) {
		c.PadMultiple, c.MaxLength = pick(r, 0, 2, 4), pick(r, 0, 3, 8)
	}
	if !c.Results && g.oneIn(4) {
		c.Tamper = 1 + r.IntN(200)
	}
	return c
}

// suitResults removes most of the settings that results.Write refuses.
func (g *generator) suitResults(c *Case, grouping string) {
	if strings.HasPrefix(c.Order, "custom") {
		c.Order = ""
	}
	if c.Data.isMixture() {
		c.Data.Op, c.Data.N = "concat", 0
	}
	c.DropLast, c.DropBad, c.Tail = false, grouping != "pack" && !g.oneIn(8), pick(g.Rand, sampler.Pad, sampler.Uneven)
}

func (g *generator) launch() Launch {
	r := g.Rand
	l := Launch{
		World: pick(r, 1, 2, 2, 3, 3, 4, 5), BatchSize: g.oneIn(3), Workers: r.IntN(4), Prefetch: pick(r, 0, 0, 1, 2, 5), Auto: g.oneIn(4),
		Pool:  pick(r, "", "", "", "", "", "plain", "plain", "limit", "limit", "refusing", "refusing", "tight"),
		Wrap:  pick(r, "", "from", "epoch", "feeder", "map", "move", "map+feeder", "loader", "chunk", "retain"),
		Stop:  pick(r, "", "", "cancel", "close", "panic", "error", "crash"),
		Depth: r.IntN(4), Batches: r.IntN(1 + r.IntN(14)), MidStep: g.oneIn(3), LateCursor: g.oneIn(3), OneCursor: g.oneIn(6),
		SmallCache: g.oneIn(10),
	}
	if g.oneIn(3) {
		l.Accum = 2 + r.IntN(2)
	}
	if g.oneIn(5) {
		l.Global = pick(r, 1, 2, 3, 4, 6, 8, 12)
	}
	if g.oneIn(8) {
		l.Skip = 1 + r.IntN(4)
	}
	if g.oneIn(5) {
		l.Warm = r.IntN(12) - 4
	}
	if g.oneIn(3) {
		l.Change = 1 + r.IntN(50)
	}
	return l
}
