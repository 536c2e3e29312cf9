package combinations

import (
	"bytes"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

// This file copies a batch, and checks everything about it that does not depend on its place in the epoch.

type row struct {
	id, sample, source int   // a packed row has the id of its first document
	tokens             []int // without padding
	packed             bool
}

func rowsOf(b *batch.Batch, packed bool) (rows []row) {
	var ids []int
	if !packed {
		ids = batch.Append(ids, b.Column("id"))
	}
	for i, sample := range b.Samples {
		x := row{sample: sample, packed: packed, tokens: batch.Append([]int{}, b.Column("input_ids").Row(i))}
		for len(x.tokens) > 0 && x.tokens[len(x.tokens)-1] == 0 {
			x.tokens = x.tokens[:len(x.tokens)-1]
		}
		if !packed {
			x.id = ids[i]
		} else if len(x.tokens) > 0 {
			x.id = x.tokens[0] % perPass / 100
		}
		if i < len(b.Sources) {
			x.source = b.Sources[i]
		}
		rows = append(rows, x)
	}
	return rows
}

// rowKeys returns the keys of the rows: see model.
func rowKeys(rows []row) (all []int) {
	for _, x := range rows {
		if !x.packed {
			all = append(all, 100*x.id)
			continue
		}
		for _, token := range x.tokens {
			all = append(all, token%perPass)
		}
	}
	return all
}

// observation is a copy of a batch.
type observation struct {
	batch.Step
	rows    []row // without padding rows
	dropped []int
	problem *failure
}

// observe copies and checks a batch. It may run on any goroutine, so it returns a failure instead of panicking.
func (r *trial) observe(b *batch.Batch, plain bool) (s observation) {
	defer func() {
		if p := recover(); p != nil {
			f, ok := p.(failure)
			if !ok {
				f = failure{"panic when a batch is read", fmt.Sprint(p, string(debug.Stack()))}
			}
			s.problem = &f
		}
	}()
	s.Step = b.Step
	s.Samples = slices.Clone(b.Samples)
	r.checkLengths(b)
	rows := rowsOf(b, r.packed)
	s.rows = rows[:b.Rows()]
	for _, e := range b.Dropped {
		s.dropped = append(s.dropped, e.Sample)
	}
	for i, x := range rows {
		ids := []int{x.id}
		if r.packed {
			ids = r.checkPacked(b, i, x)
		} else {
			r.checkRow(b, i, x, plain)
		}
		r.checkSource(b, i, x)
		if r.Origins {
			r.checkOrigins(b, i, x, ids)
		}
	}
	movesRows := !plain && slices.Contains([]string{"filter", "repeat", "reverse", "inplace"}, r.Transform)
	if r.buckets && !r.Data.has("bucketby") && !movesRows {
		r.checkBucketSizes(b, rows)
	}
	return s
}

func (r *trial) checkLengths(b *batch.Batch) {
	n := len(b.Samples)
	hasSources, hasOrigins := b.Sources == nil || len(b.Sources) == n, !r.Origins || len(b.Origins) == n
	if b.Layout.Rows() != n || b.Padded < 0 || b.Padded > n || !hasSources || !hasOrigins {
		fail("lengths in a batch", "%+v has %d rows, sources %v, origins %v", b.Step, b.Layout.Rows(), b.Sources, b.Origins)
	}
	if g := b.Groups; g != nil && (len(g) == 0 || g[0] != 0 || g[len(g)-1] != n || !slices.IsSorted(g)) {
		fail("groups", "%+v", b.Step)
	}
}

// outermostJoin returns the mixture or concatenation whose inputs Batch.Sources refers to, or nil.
func (r *trial) outermostJoin() *Node {
	n := r.Data
	for len(n.Inputs) == 1 && !n.isJoin() {
		n = n.Inputs[0]
	}
	if !n.isJoin() {
		return nil
	}
	return n
}

// contains reports whether the document belongs to a leaf of n.
func (n *Node) contains(id int) bool {
	return n.any(func(n *Node) bool { return n.Inputs == nil && n.Leaf == id/100-1 })
}

// isInSource reports whether the document can come from the given input of the outermost join, or from source 0 if there
// is no join.
func (r *trial) isInSource(id, source int) bool {
	join := r.outermostJoin()
	if join == nil {
		return source == 0
	}
	inputs, _, _ := r.weights(join)
	return source < len(inputs) && join.Inputs[inputs[source]].contains(id)
}

// checkSource checks the source of row i. That of a packed row is the source of its first document.
func (r *trial) checkSource(b *batch.Batch, i int, x row) {
	if r.outermostJoin() == nil || x.id == 0 {
		return
	}
	if b.Sources == nil || !r.isInSource(x.id, x.source) {
		fail("sources", "document %d in row %d of %+v has the sources %v", x.id, i, b.Step, b.Sources)
	}
}

// checkOrigins checks the origins of row i, which consists of the documents ids.
func (r *trial) checkOrigins(b *batch.Batch, i int, x row, ids []int) {
	isRight := func(got batch.Origin, id int) bool {
		file, at := origin(r.leafKinds[id/100-1], id)
		matches := func(o batch.Origin) bool {
			return strings.HasSuffix(o.File, file) && (o.File == "") == (file == "") && o.Row == at
		}
		hasSource := r.isInSource(id, got.Source) && (r.packed || got.Source == x.source)
		return hasSource && (matches(got) || slices.ContainsFunc(got.Candidates, matches))
	}
	if !slices.EqualFunc(b.Origins[i], ids, isRight) {
		fail("origins", "documents %v of source %d in row %d of %+v have the origins %+v", ids, x.source, i, b.Step, b.Origins[i])
	}
}

func (r *trial) checkBucketSizes(b *batch.Batch, rows []row) {
	bounds := b.Groups
	if bounds == nil {
		bounds = []int{0, len(rows)}
	}
	for g := range len(bounds) - 1 {
		bucket := rows[bounds[g]:bounds[g+1]]
		longest, multiple, limit := 0, max(1, r.PadMultiple), 0
		for _, x := range bucket {
			longest = max(longest, (len(x.tokens)+multiple-1)/multiple*multiple)
			r.Data.any(func(n *Node) bool { // a leaf may occur under several limits, so take the largest
				if n.Op == "bucket" && n.contains(x.id) {
					limit = max(limit, r.bucketSize(n))
				}
				return false
			})
		}
		if longest*len(bucket) > limit {
			fail("bucket too large", "%+v: %v, limit %d", b.Step, rows, limit)
		}
	}
}

// checkRow checks the columns of a row that is not packed.
func (r *trial) checkRow(b *batch.Batch, i int, x row, plain bool) {
	d := document(x.id)
	want := batch.Append([]int{}, batch.Values("", d.Tokens))
	if r.MaxLength > 0 {
		want = want[:min(len(want), r.MaxLength)]
	}
	got := slices.Clone(x.tokens)
	for k := range got {
		got[k] %= perPass
	}
	if !slices.Equal(got, want) && !(plain && len(got) == 0 && r.bad(x)) {
		fail("tokens", "document %d has %v, want %v", x.id, got, want)
	}
	if null := r.Nulls && b.Null("opt", i).Row; r.Nulls && null != (d.Opt == nil) {
		fail("nulls", "document %d in row %d of %+v: null is %v", x.id, i, b.Step, null)
	}
	if r.Data.has("images") {
		if pixels := b.Column("image").Row(i).Data; len(pixels) == 0 || bytes.Count(pixels, []byte{shade(x.id)}) != len(pixels) {
			fail("image", "document %d has the pixels %v, want %d", x.id, pixels, shade(x.id))
		}
	}
	rebuilt := !plain && r.Transform == "structs" && r.Nulls
	if column := b.Column("input_ids"); (r.Pad || r.buckets) && !rebuilt && (column.Ragged() || column.Shape[0]%max(1, r.PadMultiple) != 0) {
		fail("padding of lists", "%v, multiple %d", column.Field, r.PadMultiple)
	}
	if r.buckets && !rebuilt {
		mask := batch.Append([]int{}, b.Column("attention_mask").Row(i))
		if want := slices.Concat(slices.Repeat([]int{1}, len(got)), make([]int, len(mask)-len(got))); !slices.Equal(mask, want) {
			fail("attention mask", "%v for %v", mask, got)
		}
	}
}

// checkPacked checks the columns of a packed row, and returns its documents.
func (r *trial) checkPacked(b *batch.Batch, i int, x row) (ids []int) {
	positions, labels := batch.Append([]int{}, b.Column("position_ids").Row(i)), batch.Append([]int{}, b.Column("labels").Row(i))
	offsets := batch.Append([]int{}, b.Column("cu_seq_lens_q"))
	for k, token := range x.tokens {
		starts := positions[k] == 0
		if starts {
			ids = append(ids, token%perPass/100)
		}
		if !starts && (k == 0 || token != x.tokens[k-1]+1 || positions[k] != positions[k-1]+1 || labels[k] != token) ||
			starts && labels[k] != -100 || starts != slices.Contains(offsets, i*len(labels)+k) {
			fail("packed row", "row %d: tokens %v, positions %v, labels %v, offsets %v", i, x.tokens, positions, labels, offsets)
		}
	}
	if slices.ContainsFunc(labels[len(x.tokens):], func(l int) bool { return l != -100 }) || len(labels) != r.packing().Length || len(x.tokens) == 0 {
		fail("packed padding", "tokens %v, labels %v", x.tokens, labels)
	}
	if r.packing().Keep != (pipeline.KeptColumns{}) {
		if kept := batch.Append([]int{}, b.Column("id").Row(i)); !slices.Equal(kept, ids) {
			fail("kept column", "%v for the documents %v", kept, ids)
		}
	}
	return ids
}
