package combinations

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
)

// This file computes which rows an epoch of a dataset must or may contain.

// model says what an epoch of a dataset contains. The key of a plain row is 100·id, and the keys of a packed row are
// its tokens.
type model struct {
	units   [][]int      // the rowKeys of each sample, if exact
	n       int          // the number of samples
	exact   bool         // an epoch has each unit once
	allowed map[int]bool // the rowKeys that may occur
}

func exactModel(units [][]int) model {
	m := model{units: units, n: len(units), exact: true, allowed: map[int]bool{}}
	for _, key := range slices.Concat(units...) {
		m.allowed[key] = true
	}
	return m
}

// model returns the model of n. measured indicates that a later operation packs or buckets the rows.
func (r *trial) model(n *Node, measured bool) model {
	m, isKnown := r.models[n]
	if !isKnown {
		m = r.newModel(n, measured || n.Op == "pack" || n.Op == "bucket")
	}
	if n != r.Data { // the outermost mixture may change
		r.models[n] = m
	}
	return m
}

func (r *trial) newModel(n *Node, measured bool) model {
	if n.Inputs == nil {
		return leafModel(n)
	}
	if n.isJoin() {
		return r.joinModel(n, measured)
	}
	input := r.nonEmptyModel(n.Inputs[0], measured)
	var units [][]int
	switch n.Op {
	case "select", "permute", "configselect":
		rows := r.selection(n, input.n)
		if !input.exact {
			return model{n: len(rows), allowed: input.allowed}
		}
		for _, i := range rows {
			units = append(units, input.units[i])
		}
		return exactModel(units)
	case "weighted":
		if !input.exact {
			return model{n: cmp.Or(n.N, input.n), allowed: input.allowed}
		}
		for i, weight := range rowWeights(n.Seed, input.n) {
			if weight > 0 {
				units = append(units, input.units[i])
			}
		}
		return model{n: cmp.Or(n.N, input.n), allowed: exactModel(units).allowed}
	}
	return r.observedModel(n, input, measured)
}

func (r *trial) nonEmptyModel(n *Node, measured bool) model {
	m := r.model(n, measured)
	if m.n == 0 {
		panic(refusal{errors.New("an operation's input is empty")})
	}
	return m
}

func leafModel(n *Node) model {
	var units [][]int
	for _, id := range leafIDs(n.Leaf) {
		if !n.has("stream") || !streamOmits(n.Seed, id) {
			units = append(units, []int{100 * id})
		}
	}
	m := exactModel(units)
	m.exact = !n.has("stream")
	return m
}

func (r *trial) joinModel(n *Node, measured bool) model {
	m := model{exact: n.Op == "concat", allowed: map[int]bool{}}
	inputs, weights, length := r.weights(n)
	for i, k := range inputs {
		input := r.model(n.Inputs[k], measured)
		if n.isMixture() {
			input = r.nonEmptyModel(n.Inputs[k], measured)
		}
		m.exact, m.units = m.exact && input.exact, slices.Concat(m.units, input.units)
		if weights[i] > 0 || n.Op == "concat" {
			m.n += input.n
			maps.Copy(m.allowed, input.allowed)
		}
	}
	if m.n = cmp.Or(length, m.n); !m.exact {
		m.units = nil
	}
	return m
}

// observedModel returns the model of a split, packing or bucketing, for which the manual leaves the choice of rows to the
// library. It reads the dataset in order, and checks the result against the operation's input.
func (r *trial) observedModel(n *Node, input model, measured bool) model {
	want, allowed := slices.Concat(input.units...), input.allowed
	if n.Op == "pack" {
		want, allowed = r.packedTokens(want), exactModel([][]int{r.packedTokens(slices.Collect(maps.Keys(allowed)))}).allowed
		if len(allowed) == 0 {
			panic(refusal{errors.New("there is nothing to pack")})
		}
	}
	if n.has("stream") {
		return model{n: 1, allowed: allowed}
	}
	units := r.readInOrder(n, measured)
	got := slices.Concat(units...)
	if i := slices.IndexFunc(got, func(key int) bool { return !allowed[key] }); i >= 0 {
		fail("foreign row in "+n.Op, "%d in %v", got[i], units)
	}
	if !input.exact {
		return model{n: len(units), allowed: allowed}
	}
	if strings.HasPrefix(n.Op, "split") { // the two sides together have each row once
		r.otherSideOf = n
		got = append(got, slices.Concat(r.readInOrder(n, measured)...)...)
		r.otherSideOf = nil
	}
	if missing, extra := difference(want, got); len(extra) > 0 || len(missing) > 0 {
		fail("rows of "+n.Op, "missing %v, extra %v", missing, extra)
	}
	return exactModel(units)
}

// packedTokens returns the tokens that packing keeps of the rows with the given keys.
func (r *trial) packedTokens(keys []int) (tokens []int) {
	for _, key := range keys {
		d, op := document(key/100), r.leafKinds[key/10000-1]
		isTooLong := r.packing().TooLong == "drop" && len(d.Tokens) > r.packing().Length
		isUnreadable := (op == "own" || op == "structs") && isBad(key/100, r.BadRead)
		if !isTooLong && !isUnreadable {
			tokens = batch.Append(tokens, batch.Values("", d.Tokens))
		}
	}
	return tokens
}

// readInOrder returns the keys of each sample of n.
func (r *trial) readInOrder(n *Node, measured bool) (units [][]int) {
	cfg := r.readingConfig(Launch{Workers: 1}, 1, 0)
	cfg.Order, cfg.Origins, cfg.DropLast = "sequential", false, false
	if !n.has("bucket") && !r.Pad {
		cfg.PadMultiple = 0
	}
	edit := r.fileEdit
	r.fileEdit = "" // the model describes the original files
	p, err := r.dataset(n, true, measured).Open(context.Background(), cfg)
	r.fileEdit = edit
	endIfRefused("open part", err)
	defer p.Close()
	for b, err := range p.Epoch(context.Background(), 0, 0) {
		endIfRefused("read part", err)
		units = append(units, rowKeys(rowsOf(b, n.has("pack"))))
	}
	return units
}

// difference compares two multisets.
func difference[T cmp.Ordered](want, got []T) (missing, extra []T) {
	n := map[T]int{}
	for _, x := range want {
		n[x]++
	}
	for _, x := range got {
		n[x]--
	}
	for _, x := range slices.Sorted(maps.Keys(n)) {
		missing, extra = append(missing, slices.Repeat([]T{x}, max(0, n[x]))...), append(extra, slices.Repeat([]T{x}, max(0, -n[x]))...)
	}
	return missing, extra
}
