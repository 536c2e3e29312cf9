package ipcfile

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// flatTensor describes a field whose Arrow extension type declares a tensor shape, but which stores each tensor as a
// flat list. The lists are delivered without reshaping, for compatibility with earlier releases.
type flatTensor struct {
	column, topLevel string // names of the column and of the top-level field that contains it
	isRagged         bool   // whether the storage type is a variable-length list

	Shape       []int `json:"shape"`       // dimensions in storage order
	Permutation []int `json:"permutation"` // dimension i of a tensor is dimension Permutation[i] of Shape
}

// maxTensorMetadata is the size limit, in bytes, for the JSON metadata of a tensor extension type.
const maxTensorMetadata = 4096

// readFlatTensor adds a list field to f.flatTensors if its extension type declares a multidimensional tensor. p
// provides the column's name.
func (f *File) readFlatTensor(field table, p partialColumn) {
	tensor := flatTensor{column: p.name, topLevel: p.path[0], isRagged: field.byte(slotTypeID) != typeFixedSizeList}
	var target any
	switch string(metadataValue(field, slotFieldMetadata, Extension)) {
	case "arrow.fixed_shape_tensor":
		target = &tensor
	case "ray.data.arrow_tensor", "ray.data.arrow_tensor_v2": // some versions of Ray store a pickle, which isn't read
		target = &tensor.Shape
	default:
		return
	}
	text := metadataValue(field, slotFieldMetadata, ExtensionData)
	if len(text) > maxTensorMetadata || json.Unmarshal(text, target) != nil {
		return
	}
	if len(tensor.Shape) > 1 {
		f.flatTensors = append(f.flatTensors, tensor)
	}
}

// ShapeWarning returns a warning if the named column contains tensors that are delivered as flat lists, and ""
// otherwise. column may also name a struct that is read without flattening.
func (f *File) ShapeWarning(column string) string {
	var warnings []string
	for _, tensor := range f.flatTensors {
		if tensor.column == column || tensor.topLevel == column {
			warnings = append(warnings, tensor.warning())
		}
	}
	return strings.Join(warnings, "; ")
}

// warning returns a message that states the tensor's declared shape and explains how to reshape the flat data.
func (t flatTensor) warning() string {
	shape := t.Shape
	advice := fmt.Sprintf("restore the shape of a batch with reshape(-1, %s)", commaSeparated(t.Shape))
	if t.isPermuted() {
		shape = nil
		axes := []int{0} // the batch dimension stays first
		for _, axis := range t.Permutation {
			shape = append(shape, t.Shape[axis])
			axes = append(axes, axis+1)
		}
		advice += fmt.Sprintf(".permute(%s), or with transpose instead of permute in NumPy", commaSeparated(axes))
	}
	if t.isRagged {
		advice = "add the column to Options.Pad to get one array per batch, and " + advice
	}
	return fmt.Sprintf("column %q declares tensors of shape (%s), but each is delivered as a flat list; %s", t.column, commaSeparated(shape), advice)
}

// isPermuted reports whether Permutation is valid, and changes the order of the dimensions.
func (t flatTensor) isPermuted() bool {
	identity := make([]int, len(t.Shape))
	for i := range identity {
		identity[i] = i
	}
	isValid := slices.Equal(slices.Sorted(slices.Values(t.Permutation)), identity)
	return isValid && !slices.IsSorted(t.Permutation)
}

func commaSeparated(numbers []int) string {
	texts := make([]string, len(numbers))
	for i, n := range numbers {
		texts[i] = strconv.Itoa(n)
	}
	return strings.Join(texts, ", ")
}
