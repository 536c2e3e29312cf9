package feed

import (
	"cmp"
	"fmt"
	"os"
	"runtime/debug"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine"
)

// Operation describes a pipeline.Dataset that is derived from other datasets. Name selects the operation, such as
// "mix" or "pack", and the remaining fields are its arguments.
type Operation struct {
	Name string
	Of   []Request // the input datasets; each has a Path and read options, or a nested Operation

	engine.Packing          // arguments of "pack"; other operations also use Length and Column
	Keep           []string // overrides Packing.Keep
	Names          []string // source names for "mix", or nil
	Seed           uint64
	Rest           bool    // selects the second of the two datasets that a split returns
	Size           float64 // bucket size limit; if 0, Length is used
	Integers       *Array[int]
	Floats         *Array[float64]
}

func (r Request) hasSources() bool {
	op := r.Operation
	return op != nil && (op.Name == "concat" || op.Name == "mix" || slices.ContainsFunc(op.Of, Request.hasSources))
}

// keptColumnsGCPercent is the GC target percentage used when Packing.Keep is set. The heap may then hold gigabytes of
// pixels, which the garbage collector does not need to scan, so frequent collections are cheap.
const keptColumnsGCPercent = 25

// buildDataset recursively builds the dataset that r describes. packing holds the settings of the enclosing "pack"
// operation, or is zero if there is none.
func (s *server) buildDataset(r Request, packing engine.Packing) (d engine.Dataset, err error) {
	op := r.Operation
	if op == nil {
		cfg, err := r.config()
		if r.Stream != nil {
			return s.buildStream(r, cfg, packing), err
		}
		return engine.Files(r.Path, cfg.Options), err
	}
	if op.Name == "pack" {
		packing = op.Packing
		packing.Keep = engine.Keep(op.Keep...)
	}
	if len(op.Keep) > 0 && os.Getenv("GOGC") == "" {
		debug.SetGCPercent(keptColumnsGCPercent)
	}
	sets := make([]engine.Dataset, len(op.Of))
	for i, part := range op.Of {
		if d, err = s.buildDataset(part, packing); err != nil {
			return d, err
		}
		sets[i] = d
	}
	integers, floats := op.Integers.takeValues(), op.Floats.takeValues()
	switch {
	case op.Name == "select":
		return d.Select(integers), nil
	case op.Name == "split" && len(floats) == 1:
		return op.chooseSplit(d.Split(floats[0], op.Seed, integers)), nil
	case op.Name == "split_shards" && len(floats) == 1:
		return op.chooseSplit(d.SplitShards(floats[0], op.Seed, integers)), nil
	case op.Name == "weighted":
		return d.Weighted(floats, op.Length), nil
	case op.Name == "concat":
		return engine.Concat(sets...), nil
	case op.Name == "mix" && op.Names != nil && len(op.Names) == len(sets) && len(floats) == len(sets):
		return engine.MixNamed(namedSources(op.Names, sets, floats), op.Length), nil
	case op.Name == "mix":
		return engine.Mix(sets, floats, op.Length), nil
	case op.Name == "pack":
		return d.Pack(packing), nil
	case op.Name == "bucket":
		return d.BucketBy(engine.Bucketing{Size: cmp.Or(op.Size, float64(op.Length)), Column: op.Column, Lengths: floats}), nil
	}
	return d, fmt.Errorf("feed: unknown operation %q; "+
		"check that the Python package and the shardfeed command are the same version", op.Name)
}

func namedSources(names []string, sets []engine.Dataset, weights []float64) (sources []engine.Source) {
	for i, name := range names {
		sources = append(sources, engine.Source{Name: name, Data: sets[i], Weight: weights[i]})
	}
	return sources
}

// chooseSplit selects one of the two datasets produced by a split: rest if op.Rest is set, and first otherwise.
func (op *Operation) chooseSplit(first, rest engine.Dataset) engine.Dataset {
	if op.Rest {
		return rest
	}
	return first
}
