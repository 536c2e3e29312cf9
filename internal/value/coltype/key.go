package coltype

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// WidenKeys merges more, the key types of additional rows, into keys, and returns the result. A key is null in rows
// that lack it. New keys are appended.
func WidenKeys(keys, more []Type) ([]Type, error) {
	keys = slices.Clone(keys)
	for hint, key := range more {
		old := Find(keys, key.Name, hint)
		if old == nil {
			keys = append(keys, key)
			continue
		}
		var err error
		if *old, err = Widen(*old, key); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// Widen is like Merge for a key. Batches need a single type per key, so a mix of values that only JSON could
// represent is probably a mistake, and Widen returns an error. The mix is allowed if all values are lists or dicts,
// if all are Python integers, or if the source allows any type for this key.
func Widen(old, current Type) (Type, error) {
	bothHaveValues := old.Has(Seen) && current.Has(Seen)
	allowsAnyType := old.Has(Mixed) || current.Has(Mixed)
	if !bothHaveValues || allowsAnyType {
		return Merge(old, current), nil
	}
	if a, b := old.elementType(), current.elementType(); a.Has(Seen) && b.Has(Seen) {
		if a.Kind == Bool && b.Kind == Number {
			old = old.withBooleansAsNumbers()
		} else if a.Kind == Number && b.Kind == Bool {
			current = current.withBooleansAsNumbers()
		}
	}
	merged := Merge(old, current)
	items := merged.elementType()
	hasNonNumericItems := items.Kind != Number && items.Kind != Bool && items.Has(Seen)
	switch {
	case old.isContainer() && current.isContainer():
	case merged.Kind == Tagged || merged.Has(Tensor) && hasNonNumericItems:
		return old, typeConflictError(old, current)
	case items.overflows() && items.Number == batch.Float64:
		return old, fmt.Errorf("column %q mixes floats with the integer %s, which float64 cannot represent exactly; "+
			"use only integers, or convert the value with float()", old.Name, items.Large)
	case (items.overflows() || items.Kind == Integer) && items.Has(Sized):
		return old, typeConflictError(old, current)
	}
	return merged, nil
}

// elementType returns the innermost element type of a possibly nested list, or t itself if t is not a list.
func (t *Type) elementType() *Type {
	for t.Kind == List {
		t = &t.Of[0]
	}
	return t
}

// isRectangular reports whether the inner lists of t have a single, nonzero length at each nesting level. The
// outermost list may vary in length.
func (t *Type) isRectangular() bool {
	for t.Kind == List {
		t = &t.Of[0]
		if t.Kind == List && t.Size <= 0 {
			return false
		}
	}
	return true
}

// isContainer reports whether t describes lists, dicts or arbitrary JSON. Tensors do not count as lists.
func (t *Type) isContainer() bool {
	return t.Kind == List && !t.Has(Tensor) || t.Kind == Struct || t.Kind == Map || t.Kind == Tagged
}

func (t Type) withBooleansAsNumbers() Type {
	t = t.Clone()
	items := t.elementType()
	items.Kind = Number
	items.Number = batch.Uint8
	return t
}

// typeConflictError returns the error for a column whose current type is incompatible with old, its type in earlier
// rows.
func typeConflictError(old, current Type) error {
	a, b := old.elementType(), current.elementType()
	isNumeric := func(t *Type) bool { return t.Kind == Number || t.Kind == Bool || !t.Has(Seen) }
	hasShapes := old.Kind == current.Kind || old.Has(Tensor) || current.Has(Tensor)
	areArrays := hasShapes && isNumeric(a) && isNumeric(b)
	if areArrays && len(old.shape()) != len(current.shape()) {
		const text = "column %q has shape %v, but earlier rows have shape %v; " +
			"all rows must have the same number of dimensions (add one with value[..., None])"
		return fmt.Errorf(text, old.Name, current.shape(), old.shape())
	}
	return fmt.Errorf("column %q is %s, but was %s in earlier rows; convert the values to the same type", old.Name, current.describe(), old.describe())
}

// shape returns the list length at each nesting level of t, outermost first.
func (t *Type) shape() []int {
	shape := []int{}
	for ; t.Kind == List; t = &t.Of[0] {
		shape = append(shape, t.Size)
	}
	return shape
}

var descriptions = map[Kind]string{
	Bool: "bool", Integer: "an integer wider than 64 bits", Text: "text", Bytes: "bytes", Image: "an image", JSON: "JSON", Tagged: "JSON",
	Decimal: "a Decimal", Timestamp: "a datetime", Date: "a date", Time: "a time", Duration: "a timedelta",
	List: "a list", Map: "a list", Struct: "a dict",
}

// describe returns the name of t in Python terms, for error messages.
func (t *Type) describe() string {
	if items := t.elementType(); items.Kind == Number && (t == items || t.Has(Tensor)) {
		return items.Number.String()
	}
	return descriptions[t.Kind]
}
