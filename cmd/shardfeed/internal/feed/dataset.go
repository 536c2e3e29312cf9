package feed

import (
	"cmp"
	"fmt"
	"os"
	"runtime/debug"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline"
)

// Operation describes a pipeline.Dataset that is made of others. Its fields are the arguments
// of the method or function with its name.
type Operation struct {
	Name string
	Of   []Request // with a Path and options for reading, or another Operation

	pipeline.Packing          // other operations also use its Length and Column
	Keep             []string // in place of Packing.Keep
	Names            []string // of the sources of a mixture, or nil
	Seed             uint64
	Rest             bool    // chooses the second result of a split
	Size             float64 // of a bucket; 0 means Length
	Integers         *Array[int]
	Floats           *Array[float64]
}

func (r Request) hasSources() bool {
	op := r.Operation
	return op != nil && (op.Name == "concat" || op.Name == "mix" || slices.ContainsFunc(op.Of, Request.hasSources))
}

// keptGarbage is the percentage of garbage that a process with kept columns allows. Its heap may have gigabytes
// of pixels, which cost a collection nothing.
const keptGarbage = 25

// dataset returns the data that a request describes. packing has the settings of the enclosing pack
// operation, or is zero if there is none.
func (s *server) dataset(r Request, packing pipeline.Packing) (d pipeline.Dataset, err error) {
	op := r.Operation
	if op == nil {
		cfg, err := r.config()
		if r.Stream != nil {
			return s.streamedData(r, cfg, packing), err
		}
		return pipeline.Files(r.Path, cfg.Options), err
	}
	if op.Name == "pack" {
		packing = op.Packing
		packing.Keep = pipeline.Keep(op.Keep...)
	}
	if len(op.Keep) > 0 && os.Getenv("GOGC") == "" {
		debug.SetGCPercent(keptGarbage)
	}
	sets := make([]pipeline.Dataset, len(op.Of))
	for i, part := range op.Of {
		if d, err = s.dataset(part, packing); err != nil {
			return d, err
		}
		sets[i] = d
	}
	integers, floats := op.Integers.take(), op.Floats.take()
	switch {
	case op.Name == "select":
		return d.Select(integers), nil
	case op.Name == "split" && len(floats) == 1:
		return op.side(d.Split(floats[0], op.Seed, integers)), nil
	case op.Name == "split_shards" && len(floats) == 1:
		return op.side(d.SplitShards(floats[0], op.Seed, integers)), nil
	case op.Name == "weighted":
		return d.Weighted(floats, op.Length), nil
	case op.Name == "concat":
		return pipeline.Concat(sets...), nil
	case op.Name == "mix" && op.Names != nil && len(op.Names) == len(sets) && len(floats) == len(sets):
		return pipeline.MixNamed(named(op.Names, sets, floats), op.Length), nil
	case op.Name == "mix":
		return pipeline.Mix(sets, floats, op.Length), nil
	case op.Name == "pack":
		return d.Pack(packing), nil
	case op.Name == "bucket":
		return d.BucketBy(pipeline.Bucketing{Size: cmp.Or(op.Size, float64(op.Length)), Column: op.Column, Lengths: floats}), nil
	}
	return d, fmt.Errorf("feed: unknown operation %q; "+
		"check that the Python package and the shardfeed command are the same version", op.Name)
}

func named(names []string, sets []pipeline.Dataset, weights []float64) (sources []pipeline.Source) {
	for i, name := range names {
		sources = append(sources, pipeline.Source{Name: name, Data: sets[i], Weight: weights[i]})
	}
	return sources
}

// side returns the chosen result of a split.
func (op *Operation) side(some, rest pipeline.Dataset) pipeline.Dataset {
	if op.Rest {
		return rest
	}
	return some
}
