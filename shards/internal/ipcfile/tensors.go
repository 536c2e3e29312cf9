package ipcfile

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// flatTensor is a field whose extension type declares a shape, although it stores each tensor as one flat list.
// Batches and rows have the flat lists, since released programs rely on that.
type flatTensor struct {
	column, topLevel string // the names of its column, and of the top-level field that contains it
	isRagged         bool   // whether its storage type allows lists of any length

	Shape       []int `json:"shape"`       // in the order of storage
	Permutation []int `json:"permutation"` // dimension i of a tensor is dimension Permutation[i] of Shape
}

// maxTensorMetadata limits the JSON text that describes a tensor type.
const maxTensorMetadata = 4096

// readFlatTensor records a field of lists if it is a tensor with several dimensions.
func (f *File) readFlatTensor(field table, p partialColumn) {
	tensor := flatTensor{column: p.name, topLevel: p.path[0], isRagged: field.byte(kindOf) != fixedSizeList}
	var described any
	switch string(valueOf(field, metaOf, Extension)) {
	case "arrow.fixed_shape_tensor":
		described = &tensor
	case "ray.data.arrow_tensor", "ray.data.arrow_tensor_v2": // some versions of Ray store a pickle, which isn't read
		described = &tensor.Shape
	default:
		return
	}
	text := valueOf(field, metaOf, ExtensionData)
	if len(text) > maxTensorMetadata || json.Unmarshal(text, described) != nil {
		return
	}
	if len(tensor.Shape) > 1 {
		f.flatTensors = append(f.flatTensors, tensor)
	}
}

// ShapeWarning returns a warning if a column has tensors that are delivered without their shape, and otherwise "".
// column may also be a struct that is read as a whole.
func (f *File) ShapeWarning(column string) string {
	var warnings []string
	for _, tensor := range f.flatTensors {
		if tensor.column == column || tensor.topLevel == column {
			warnings = append(warnings, tensor.warning())
		}
	}
	return strings.Join(warnings, "; ")
}

// warning gives the shape, and says how to restore it.
func (t flatTensor) warning() string {
	shape := t.Shape
	advice := fmt.Sprintf("restore the shape of a batch with reshape(-1, %s)", commaSeparated(t.Shape))
	if t.isPermuted() {
		shape = nil
		axes := []int{0} // the rows of the batch stay first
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
