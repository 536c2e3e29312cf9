package ipcfile

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
)

// Tensor is the shape that an Arrow extension type declares for the tensors that it stores as flat lists.
type Tensor struct {
	Shape       []int `json:"shape"`       // dimensions in storage order
	Permutation []int `json:"permutation"` // dimension i of a tensor is dimension Permutation[i] of Shape; nil if they are the same
}

// maxTensorMetadata is the size limit, in bytes, for the JSON metadata of a tensor extension type.
const maxTensorMetadata = 4096

// ParseTensor parses the name and the metadata of a field's extension type. ok is false unless they declare a valid
// shape with several dimensions.
func ParseTensor(extension, metadata string) (t Tensor, ok bool) {
	var target any
	switch extension {
	case "arrow.fixed_shape_tensor":
		target = &t
	case "ray.data.arrow_tensor", "ray.data.arrow_tensor_v2": // some versions of Ray store a pickle, which isn't read
		target = &t.Shape
	default:
		return Tensor{}, false
	}
	if len(metadata) > maxTensorMetadata || json.Unmarshal([]byte(metadata), target) != nil {
		return Tensor{}, false
	}
	size, axes := 1, []int{}
	for i, n := range t.Shape {
		if n <= 0 || n > math.MaxInt32/size {
			return Tensor{}, false
		}
		size, axes = size*n, append(axes, i)
	}
	if len(t.Permutation) > 0 && !slices.Equal(slices.Sorted(slices.Values(t.Permutation)), axes) {
		return Tensor{}, false
	}
	if slices.IsSorted(t.Permutation) {
		t.Permutation = nil
	}
	return t, len(t.Shape) > 1 && len(t.Shape) < maxDepth/2
}

// Size returns the number of values in each tensor.
func (t Tensor) Size() int {
	size := 1
	for _, n := range t.Shape {
		size *= n
	}
	return size
}

// tensorColumn names a column of tensors, and the top-level field that contains it.
type tensorColumn struct{ name, topLevel string }

// applyTensorShape replaces the last dimension of p, which belongs to the list field, with the shape that the field's
// extension type declares, if any. Tensors that are permuted, nested in lists, or stored in lists of a variable length
// are left to the decoder.
func (s *schemaParser) applyTensorShape(field table, p *partialColumn) {
	t, ok := ParseTensor(string(metadataValue(field, slotFieldMetadata, Extension)), string(metadataValue(field, slotFieldMetadata, ExtensionData)))
	if !ok {
		return
	}
	s.tensors = append(s.tensors, tensorColumn{p.name, p.path[0]})
	if t.Permutation != nil || !slices.Equal(p.shape, []int{t.Size()}) {
		p.setError(fmt.Errorf("%w: the tensors must be decoded to get their declared shape", ErrEncoding))
		return
	}
	p.shape = t.Shape
}

// HasTensors reports whether the named column or top-level field contains tensors with a declared shape.
func (f *File) HasTensors(name string) bool {
	return slices.ContainsFunc(f.tensors, func(c tensorColumn) bool { return c.name == name || c.topLevel == name })
}
