package combinations

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file defines a case. Each zero value is the simplest choice, which shrinking relies on.

// Node is a dataset: a leaf, or an operation on Inputs.
type Node struct {
	Op     string
	Leaf   int     `json:",omitzero"`
	Seed   int     `json:",omitzero"` // selects rows, weights or the kind of stream transform
	N      int     `json:",omitzero"` // the length of an epoch
	M      int     `json:",omitzero"` // lanes and window of a stream
	Inputs []*Node `json:",omitzero"`
}

// Case is a dataset, its settings and a history.
type Case struct {
	Data                   *Node
	Order                  string       `json:",omitzero"`
	Seed, Global           int          `json:",omitzero"`
	Tail                   sampler.Tail `json:",omitzero"`
	DropLast               bool         `json:",omitzero"`
	Group                  int          `json:",omitzero"` // the variant of Pack or Bucket
	BadRead, BadTransform  int          `json:",omitzero"` // about one row in so many fails
	DropBad                bool         `json:",omitzero"`
	Transform              string       `json:",omitzero"`
	Origins, Nulls, Pad    bool         `json:",omitzero"`
	PadMultiple, MaxLength int          `json:",omitzero"`
	New                    bool         `json:",omitzero"` // pipeline.New instead of Own
	Results                bool         `json:",omitzero"` // the launches call results.Write
	Tamper                 int          `json:",omitzero"` // seeds a change that Resume must refuse, unless it changes no row
	SourceLimit            bool         `json:",omitzero"` // the image sources set SkipBad, instead of the Config
	Launches               []Launch
}

// Launch is one start of the program. The last launch runs to the end.
type Launch struct {
	World, Accum, Global int    `json:",omitzero"`
	BatchSize            bool   `json:",omitzero"` // set BatchSize instead of GlobalBatch, if it divides
	Workers, Prefetch    int    `json:",omitzero"`
	Auto                 bool   `json:",omitzero"`
	Pool                 string `json:",omitzero"`
	Wrap                 string `json:",omitzero"`
	Depth                int    `json:",omitzero"`
	Batches              int    `json:",omitzero"` // batches before the stop, less one
	MidStep              bool   `json:",omitzero"` // may stop within an optimizer step
	Stop                 string `json:",omitzero"`
	LateCursor           bool   `json:",omitzero"` // call Cursor after the loop
	OneCursor            bool   `json:",omitzero"` // save only rank 0's cursor, even with a stream
	Skip                 int    `json:",omitzero"`
	Warm                 int    `json:",omitzero"` // read batches first, then roll back; negative: from the zero cursor
	SmallCache           bool   `json:",omitzero"` // the cache is too small for the data
	Change               int    `json:",omitzero"` // seeds a change of the outermost mixture
}

func (c Case) String() string { text, _ := json.Marshal(c); return string(text) }

func clone(c Case) (cloned Case) {
	must(json.Unmarshal([]byte(c.String()), &cloned))
	return cloned
}

func (n *Node) isMixture() bool { return n.Op == "mix" || n.Op == "named" }

func (n *Node) isJoin() bool { return n.isMixture() || n.Op == "concat" }

// has reports whether the tree has an operation that starts with prefix.
func (n *Node) has(prefix string) bool {
	return n.any(func(n *Node) bool { return strings.HasPrefix(n.Op, prefix) })
}

func (n *Node) any(f func(*Node) bool) bool {
	return f(n) || slices.ContainsFunc(n.Inputs, func(k *Node) bool { return k.any(f) })
}

// trial is one execution of a case.
type trial struct {
	Case
	packed, buckets, streams bool
	repeatsLeaf              bool           // whether a leaf occurs twice
	hasNewBatchSize          bool           // whether the global batch size has changed
	leafKinds                map[int]string // the Op of each leaf
	models                   map[*Node]model
	change                   int    // the Launch.Change in effect
	otherSideOf              *Node  // a split of which the case reads the other side
	fileEdit                 string // if set, the case reads copies of its files with this edit: see editedfiles_test.go
	smallCache               string // a cache directory of this case alone
	mu                       sync.Mutex
	warnings                 []string
}

func (r *trial) warn(text string) { r.mu.Lock(); r.warnings = append(r.warnings, text); r.mu.Unlock() }

// normalize removes the combinations that have no model.
func (r *trial) normalize() {
	r.packed, r.buckets, r.streams = r.Data.has("pack"), r.Data.has("bucket"), r.Data.has("stream")
	r.leafKinds, r.models, r.Global = map[int]string{}, map[*Node]model{}, max(1, r.Global)
	r.Data.any(func(n *Node) bool {
		if n.Inputs == nil {
			if n.Op == "lost" && (r.packed || r.Data.any(func(n *Node) bool { return n.Op == "bucket" })) {
				n.Op = "shards" // a lost shard cannot be measured
			}
			if op := r.leafKinds[n.Leaf]; op != "" && (op != n.Op || n.has("stream")) {
				panic(refusal{errors.New("a leaf is used in two forms")})
			}
			r.repeatsLeaf = r.repeatsLeaf || r.leafKinds[n.Leaf] != ""
			r.leafKinds[n.Leaf] = n.Op
			if strings.HasPrefix(n.Op, "stream") && n.Seed > 0 {
				r.Nulls = false
			}
		}
		return false
	})
	if r.Data.has("csv") { // its tokens are a matrix of fixed width
		r.Pad, r.PadMultiple, r.MaxLength, r.Nulls = false, 0, 0, false
	}
	if r.Data.has("images") {
		r.Nulls = false
	}
	r.SourceLimit = r.SourceLimit && r.Data.has("images")
	r.New = r.New && r.Data.Op == "own"
	if r.packed || r.New {
		r.Pad, r.PadMultiple, r.MaxLength = false, 0, 0
	}
	if !r.Pad && !r.buckets {
		r.PadMultiple = 0
	}
	if r.packed {
		r.Nulls = false
		if r.Transform != "" && r.Transform != "same" {
			r.Transform = "copy"
		}
	}
}

// bad reports whether a row of the intact data fails in the real run.
func (r *trial) bad(x row) bool {
	op := r.leafKinds[x.id/100-1]
	if x.id == 0 {
		return false
	}
	switch {
	case isBad(x.id, r.BadTransform):
		return true
	case r.packed: // packing has omitted the rows that cannot be read
		return false
	case op == "lost":
		return x.id%100/leafFiles[x.id/100-1][0] == 1
	case op == "imagesbad":
		return isCorruptImage(x.id)
	}
	return (op == "own" || op == "structs") && isBad(x.id, r.BadRead)
}

func (r *trial) mayFail() bool {
	return r.BadRead > 0 || r.BadTransform > 0 || r.Data.has("lost") || r.Data.has("imagesbad")
}

func (r *trial) hasCustomSampler() bool { return strings.HasPrefix(r.Order, "custom") }

func (r *trial) hasStreamingOrder() bool { return strings.HasPrefix(r.Order, "streaming") }
