package feed

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

// Operation describes a pipeline.Dataset that is made of others. Its fields are the arguments
// of the method or function with its name.
type Operation struct {
	Name string
	Of   []Request // with a Path and options for reading, or another Operation

	pipeline.Packing // Length and Column also serve other operations
	Seed             uint64
	Rest             bool   // chooses the second result of Split
	Integers, Floats []byte // of 64 bits, in the byte order of the machine
	IntArray         *Array[int]
	FloatArray       *Array[float64]
}

func (r Request) hasSources() bool {
	op := r.Operation
	return op != nil && (op.Name == "concat" || op.Name == "mix" || slices.ContainsFunc(op.Of, Request.hasSources))
}

// dataset returns the data that a request describes.
func (r Request) dataset() (d pipeline.Dataset, err error) {
	op := r.Operation
	if op == nil {
		cfg, err := r.config()
		return pipeline.Files(r.Path, cfg.Options), err
	}
	sets := make([]pipeline.Dataset, len(op.Of))
	for i, part := range op.Of {
		if d, err = part.dataset(); err != nil {
			return d, err
		}
		sets[i] = d
	}
	var integers []int
	if op.Integers != nil {
		integers = make([]int, len(op.Integers)/8)
	}
	for i := range integers {
		integers[i] = int(binary.NativeEndian.Uint64(op.Integers[8*i:]))
	}
	floats := make([]float64, len(op.Floats)/8)
	copy(batch.Values("", floats).Data, op.Floats)
	op.Integers, op.Floats = nil, nil // they may be large
	switch {
	case op.Name == "select":
		return d.Select(integers), nil
	case op.Name == "split" && len(floats) == 1:
		some, rest := d.Split(floats[0], op.Seed, integers)
		if op.Rest {
			return rest, nil
		}
		return some, nil
	case op.Name == "weighted":
		return d.Weighted(floats, op.Length), nil
	case op.Name == "concat":
		return pipeline.Concat(sets...), nil
	case op.Name == "mix":
		return pipeline.Mix(sets, floats, op.Length), nil
	case op.Name == "pack":
		return d.Pack(op.Packing), nil
	case op.Name == "bucket":
		return d.Bucket(op.Length, op.Column), nil
	}
	return d, fmt.Errorf("feed: unknown operation %q: the Python package may have another version than the command", op.Name)
}
