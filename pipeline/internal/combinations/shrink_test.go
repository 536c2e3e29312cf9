package combinations

import (
	"iter"
	"maps"
	"reflect"
	"slices"
)

// This file looks for the simplest case that fails in the same way as a given one.

// maxShrinkTries limits the number of simpler cases that are run for one failure.
const maxShrinkTries = 200

func shrink(c Case, f failure) (Case, failure) {
	if f.kind == hang || f.kind == leak {
		return c, f
	}
	saved := maps.Clone(counts)
	defer func() { counts = saved }()
	// After a success, continue at the same index, because the simplifications before it will mostly fail again.
	for at, sinceSuccess, tries := 0, 0, 0; tries < maxShrinkTries; tries++ {
		candidates := slices.Collect(simpler(c))
		if sinceSuccess >= len(candidates) {
			break
		}
		at %= len(candidates)
		if g, hasFailed := check(candidates[at]).(failure); hasFailed && g.kind == f.kind {
			c, f, sinceSuccess = candidates[at], g, 0
		} else {
			at, sinceSuccess = at+1, sinceSuccess+1
		}
	}
	return c, f
}

// simpler yields copies of c that are simpler in one respect. Large steps come first.
func simpler(c Case) iter.Seq[Case] {
	return func(yield func(Case) bool) {
		inMemory, oneLaunch, plainLaunches := clone(c), clone(c), clone(c)
		inMemory.Data.any(func(n *Node) bool {
			if n.Inputs == nil {
				*n = Node{Op: "own", Leaf: n.Leaf}
			}
			return false
		})
		oneLaunch.Launches = []Launch{{}}
		for i, l := range c.Launches {
			plainLaunches.Launches[i] = Launch{World: l.World, Accum: l.Accum, Global: l.Global, Batches: l.Batches, MidStep: l.MidStep, Change: l.Change}
		}
		for _, candidate := range []Case{inMemory, oneLaunch, plainLaunches} {
			if candidate.String() != c.String() && !yield(candidate) {
				return
			}
		}
		for n := 0; ; n++ {
			candidate := clone(c)
			edits := listEdits(reflect.ValueOf(&candidate).Elem(), "")
			if n == len(edits) {
				return
			}
			if edits[n](); !yield(candidate) {
				return
			}
		}
	}
}

// listEdits returns the ways to simplify v in place. name is the name of v's field.
func listEdits(v reflect.Value, name string) (edits []func()) {
	switch v.Kind() {
	case reflect.Pointer:
		node := v.Interface().(*Node)
		for _, input := range node.Inputs {
			edits = append(edits, func() { v.Set(reflect.ValueOf(input)) })
		}
		return append(edits, listEdits(v.Elem(), "")...)
	case reflect.Struct:
		for field, value := range v.Fields() {
			edits = append(edits, listEdits(value, field.Name)...)
		}
	case reflect.Slice:
		for i := range v.Len() {
			if v.Len() > 1 {
				edits = append(edits, func() { v.Set(reflect.AppendSlice(v.Slice(0, i), v.Slice(i+1, v.Len()))) })
			}
			edits = append(edits, listEdits(v.Index(i), "")...)
		}
	default:
		if name != "Op" && !v.IsZero() {
			edits = append(edits, v.SetZero)
		}
		if v.CanInt() && v.Int() > 3 {
			edits = append(edits, func() { v.SetInt(v.Int() / 2) })
		}
		if v.CanInt() && v.Int() > 1 {
			edits = append(edits, func() { v.SetInt(v.Int() - 1) })
		}
	}
	return edits
}
