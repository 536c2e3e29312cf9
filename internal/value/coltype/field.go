package coltype

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Field describes how a Type is stored. Size is 0 unless the Arrow type has a fixed size. Kind is never Integer.
type Field struct {
	Base
	Meaning value.Meaning
	Of      []Field

	// The following fields are set only for keys (top-level fields).
	Exact bool // whether the key needs an exact column
	Index bool // whether the key is the index of a pandas DataFrame
	Named bool // whether the images are stored with their file names
}

// Equal reports whether two tables have the same schema.
func Equal(a, b []Field) bool { return reflect.DeepEqual(a, b) }

// Flat returns the batch column that represents the key f. It does not apply if f.Meaning.Typed is set.
func (f Field) Flat() batch.Field {
	flat := batch.Field{Name: f.Name, Type: batch.Uint8}
	for ; f.Kind == List; f = f.Of[0] {
		size := f.Size
		if size == 0 {
			size = -1
		}
		flat.Shape = append(flat.Shape, size)
	}
	if f.Kind == Number {
		flat.Type = f.Number
	} else if f.Kind != Bool {
		flat.Shape = []int{-1}
	}
	return flat
}

// Fields determines how the keys of a table are stored. If tensors is true, numeric lists that all have the same
// length become fixed-size lists, so that batches need no padding.
//
// Numbers, text, bytes, images, and numeric lists that fit in a batch column are called plain. They are stored in the
// same form as in batches. All other keys are marked Typed.
//
// Objects with varying keys, such as the arguments of tool calls, are a poor fit for a struct, because other programs
// would see every key in every object. So they are stored as JSON, if batches represent them as JSON anyway.
//
// An unfinished write records its Types, not its Fields, so the Field for a recorded Type must never change between
// releases.
func Fields(keys []Type, tensors bool) []Field {
	fields := make([]Field, len(keys))
	uses := map[string]int{} // the number of batch columns with each name
	for i := range keys {
		fields[i] = keyField(&keys[i], tensors)
		fields[i].forEachColumn(keys[i].Name, func(name string) { uses[name]++ })
	}
	for i := range keys {
		key, f := &keys[i], &fields[i]
		isTaken := false
		f.forEachColumn(key.Name, func(name string) { isTaken = isTaken || uses[name] > 1 })
		if isTaken && f.Kind == Struct && key.Has(FromPython|FromJSON) {
			f.Meaning.AsJSON = true
		}
		if f.Exact && Find(keys, key.Name+value.ExactSuffix, 0) != nil {
			*f = taggedField(key.Name)
		}
	}
	if slices.ContainsFunc(fields, Field.hasRaggedNumbers) {
		markFixedLength(fields)
	}
	return fields
}

// hasRaggedNumbers reports whether f, or a field nested in it, appears in batches as a variable-length numeric list.
func (f Field) hasRaggedNumbers() bool {
	if f.Meaning.AsJSON || f.Meaning.Hidden {
		return false
	}
	if f.Kind != List {
		return slices.ContainsFunc(f.Of, Field.hasRaggedNumbers)
	}
	item := f.Of[0]
	for item.Kind == List {
		item = item.Of[0]
	}
	return f.Size == 0 && (item.Kind == Number || item.Kind == Bool)
}

// markFixedLength recursively marks equal-length lists as fixed-shape, which exempts them from truncation. It is used
// when the table also has variable-length lists, because the equal-length lists are then likely to be embeddings
// rather than tokens.
func markFixedLength(fields []Field) {
	for i := range fields {
		fields[i].Meaning.Varies = false
		markFixedLength(fields[i].Of)
	}
}

// forEachColumn calls visit with the name of each batch column that f is flattened into. name is the dotted path of
// f.
func (f *Field) forEachColumn(name string, visit func(name string)) {
	switch {
	case f.Meaning.Hidden:
	case f.Kind == List && !f.Meaning.AsJSON:
		f.Of[0].forEachColumn(name, visit)
	case f.Kind == Struct && !f.Meaning.AsJSON && !f.Meaning.AsBytes:
		for i := range f.Of {
			f.Of[i].forEachColumn(name+"."+f.Of[i].Name, visit)
		}
	default:
		visit(name)
	}
}

func keyField(key *Type, tensors bool) Field {
	r := fieldBuilder{listsAsTensors: tensors}
	isPlain := key.isNumeric() && key.isRectangular() && !key.Has(FromJSON|AsJSON) && key.Extension == ""
	f := r.build(key, typeContext{isKey: true, isPlain: isPlain, origin: key.Facts})
	f.Exact = r.isInexact || r.isRounded && (!isPlain || key.Has(Mixed))
	switch f.Kind {
	case Number, Bool, Text, JSON, Tagged, Image:
		isPlain = true
	case Bytes:
		isPlain = f.Size == 0
	}
	isFlattenedJSON := key.Has(FromJSON) && !key.Has(AsJSON)
	isEmptyStruct := key.Kind == Struct && len(key.Of) == 0
	if isFlattenedJSON && isEmptyStruct {
		f.Meaning.Hidden = true // as in a JSON file, objects that are all empty produce no column
		isPlain = false
	}
	f.Index = key.Has(Index)
	f.Named = f.Kind == Image && key.Has(Named)
	f.Meaning.Typed = !isPlain
	f.Meaning.Member = f.Exact
	if key.Has(FromJSON|AsJSON) || key.Kind == List && f.Meaning.AsJSON {
		f.Meaning.Nulls = value.NullsAreList
	}
	return f
}

// isNumeric reports whether t describes numbers or booleans, possibly nested in lists that contain no nulls.
func (t *Type) isNumeric() bool {
	if t.Kind != List {
		return (t.Kind == Number || t.Kind == Bool) && !t.overflows()
	}
	item := &t.Of[0]
	isEmpty := item.Kind == Null && t.Has(FromPython|FromJSON)
	return !item.Has(Nulls) && (isEmpty || item.isNumeric())
}

// hasVaryingKeys reports whether t describes objects that differ in their keys or key order.
func (t *Type) hasVaryingKeys() bool {
	return t.Kind == Struct && (t.Has(Inexact) || slices.ContainsFunc(t.Of, isOptional))
}

// fitsJSON reports whether values of type t can be stored as ordinary JSON that other programs can read. It returns
// false for types that need a special encoding, such as images, bytes, times and tensors.
func (t *Type) fitsJSON() bool {
	switch t.Kind {
	case Null, Bool, Number, Integer, Text, JSON, Tagged, List, Struct:
		hasTuples := t.Kind == List && t.Has(Inexact)
		return !hasTuples && !t.Has(Tensor) && !slices.ContainsFunc(t.Of, func(inner Type) bool { return !inner.fitsJSON() })
	}
	return false
}

// fieldBuilder chooses how one top-level column is stored, given its inferred Type.
type fieldBuilder struct {
	listsAsTensors bool // store equal-length numeric lists as fixed-size lists
	isInexact      bool // set if the chosen type cannot reproduce every value
	isRounded      bool // set if integers are stored as floats
}

// typeContext describes where a type is nested within a top-level column.
type typeContext struct {
	isKey     bool   // the type is the top-level column itself
	isPlain   bool   // the column is stored as plain numbers
	isItem    bool   // the type is a list item
	inList    bool   // the type is nested in a list
	inJSON    bool   // an enclosing type appears as JSON in batches
	inTensor  bool   // the type is part of a value that rows return as a tensor
	isDense   bool   // the type is an inner level of lists that batches store as a tensor
	inNull    bool   // the value or an enclosing struct is null in at least one row
	extension string // the Arrow extension of this or an enclosing type, which dictates list sizes
	origin    Facts  // the facts of the nearest type that has seen a value
}

func (r *fieldBuilder) build(t *Type, position typeContext) Field {
	if t.Has(Seen) {
		position.origin = t.Facts
	}
	position.inNull = position.inNull || t.Has(Nulls|Absent)
	position.extension = cmp.Or(position.extension, t.Extension)
	f := Field{Base: t.Base}
	f.Size = 0
	isContainer := t.Kind == List || t.Kind == Map || t.Kind == Struct
	isEmptyStruct := t.Kind == Struct && len(t.Of) == 0
	lacksArrowType := t.Kind == Tagged || t.Kind == Integer || t.overflows() || isEmptyStruct
	isJSONScalar := t.Has(AsJSON) && !isContainer && t.Kind != JSON
	isJSONInBatches := position.inJSON || t.Has(AsJSON) && !position.inList
	switch {
	case t.Has(Hidden) && !t.Has(Seen):
		f.Base = Base{Name: t.Name}
		f.Meaning.Hidden = true
	case lacksArrowType, isJSONScalar, isJSONInBatches && t.hasVaryingKeys() && t.fitsJSON():
		return taggedField(t.Name)
	case t.Kind == Null:
		setAllNullType(&f, position)
	case t.Kind == Bool && position.isPlain && t.Has(FromPython):
		f.Kind = Number
		f.Number = batch.Uint8
		f.Meaning.Bool = true
	case t.Kind == Bytes && t.Has(Fixed) && t.Size > 0:
		f.Size = t.Size
	case t.Kind == Image:
		f.Meaning.Photo = t.Has(Photo) && !t.Has(KeepColorMode)
		r.isInexact = r.isInexact || t.Has(Photo) && t.Has(KeepColorMode)
	case t.Kind == Decimal:
		r.buildDecimal(&f, t)
	case t.Has(OverflowsNanos) && t.Has(Widened): // the times may overflow in the finer unit
		f.Unit = max(f.Unit, time.Microsecond)
		r.isInexact = true
	case t.Kind == List:
		r.buildList(&f, t, position)
	case isContainer:
		r.buildStructOrMap(&f, t, position)
	}
	r.isInexact = r.isInexact || t.Has(Inexact) && !(position.isPlain && t.Has(Tensor|Fixed)) || position.inTensor && t.Has(Widened)
	// Arrow's reader drops field metadata inside maps
	hasCounts := slices.ContainsFunc(f.Of, func(inner Field) bool { return inner.Meaning.AsCount })
	f.Meaning.AsCount = hasCounts || f.Kind == Duration && t.Has(AsCount) && position.inList
	r.isRounded = r.isRounded || t.Has(Rounded)
	if position.origin&FromJSON != 0 && !position.isKey {
		f.Meaning.Nulls = value.NullsStay
	}
	return f
}

func taggedField(name string) Field {
	return Field{Base: Base{Name: name, Kind: Tagged}, Meaning: value.Meaning{Tagged: true}}
}

// setAllNullType chooses the storage type for a field whose values were all null, to match the type that batches use
// for it.
func setAllNullType(f *Field, position typeContext) {
	switch {
	case position.origin&(FromPython|FromJSON) == 0 || position.inJSON:
	case position.isItem && position.origin&FromJSON != 0:
		f.Kind = Number
		f.Number = batch.Int64
	case position.isItem || position.isKey:
		f.Kind = Number
		f.Number = batch.Float64
	default:
		f.Meaning.Hidden = true
	}
}

// The maximum precision of Arrow's 128-bit and 256-bit decimals.
const (
	Digits128 = 38
	Digits256 = 76
)

func (r *fieldBuilder) buildDecimal(f *Field, t *Type) {
	digits := max(t.Digits+t.Scale, t.Scale, 1)
	switch {
	case t.Precision >= digits || !t.Has(Seen):
	case digits <= Digits128 && t.Scale >= -Digits128:
		f.Precision = Digits128
	case digits <= Digits256 && t.Scale >= -Digits256:
		f.Precision = Digits256
	default:
		f.Base = Base{Name: t.Name, Kind: Number, Number: batch.Float64}
		r.isInexact = true
	}
}

func (r *fieldBuilder) buildList(f *Field, t *Type, position typeContext) {
	isArray := t.isNumeric() && t.isRectangular()
	isColumn := isArray && !(position.origin&FromJSON != 0 && t.elementType().Kind == Bool) // matches how JSON files are read
	hasManyShapes := t.Has(Tensor) && !t.isRectangular()
	isOutermost := !position.inJSON && !position.inList
	isSchemaless := position.origin&(FromPython|FromJSON) != 0
	needsJSON := t.Has(AsJSON) || hasManyShapes || isSchemaless && !isColumn
	if isOutermost && needsJSON {
		f.Meaning.AsJSON = true
		f.Meaning.AsArrays = !t.isRectangular() && (t.Has(Tensor) || t.Of[0].Has(Tensor))
		position.inJSON = true
	}
	isOuter := isArray && !position.inList && !position.inJSON && position.extension == ""
	switch {
	case t.Size <= 0 || strings.HasPrefix(position.extension, "datasets."): // Hugging Face stores tensors as variable-length lists
	case t.Has(Fixed|Tensor) && !t.Has(Varying), position.isDense:
		f.Size = t.Size
	// filling turns the source's null lists into empty lists
	case isOuter && r.listsAsTensors && t.Has(Seen) && (t.Has(FromPython) || !position.inNull):
		f.Size = t.Size
		f.Meaning.Varies = true
	}
	if position.isPlain {
		f.Meaning.List = position.isKey && f.Size > 0 && !t.Has(Tensor)
	} else if t.Has(Tensor) {
		areArrays := t.isNumeric()                                                                       // they may differ in shape
		f.Meaning.Tensor = !t.Has(Varying) && (areArrays && !t.Has(Fixed) || t.elementType().Has(Nulls)) // rows with nulls are lists
		r.isInexact = r.isInexact || !f.Meaning.Tensor
		position.inTensor = true
	}
	position.isDense = position.isDense || isOuter
	position.isKey = false
	position.isItem = true
	position.inList = true
	f.Of = []Field{r.build(&t.Of[0], position)}
	if position.isPlain { // only the top-level field has a Meaning
		f.Meaning.Bool = f.Of[0].Meaning.Bool
		f.Of[0].Meaning = value.Meaning{}
	}
}

// buildStructOrMap fills in the child fields and metadata of f from t, which is a Struct or Map type.
func (r *fieldBuilder) buildStructOrMap(f *Field, t *Type, position typeContext) {
	f.Meaning.AsJSON = !position.inJSON && !position.inList && (t.Has(AsJSON) || t.Kind == Map && t.Has(FromPython))
	f.Meaning.AsBytes = t.Has(AsBytes) && len(t.Of) == 2 && t.Of[0].Name == "bytes" && t.Of[0].Kind == Bytes && t.Of[1].Name == "path"
	childPos := typeContext{inList: position.inList || t.Kind == Map, inJSON: position.inJSON || f.Meaning.AsJSON || t.Kind == Map, origin: position.origin}
	childPos.inNull, childPos.extension = position.inNull, position.extension
	for i := range t.Of {
		child := &t.Of[i]
		field := r.build(child, childPos)
		field.Meaning.Optional = child.Has(Absent) && !child.Has(Nulls)
		r.isInexact = r.isInexact || child.Has(Absent) && child.Has(Nulls)
		f.Of = append(f.Of, field)
	}
	if !slices.ContainsFunc(f.Of, func(field Field) bool { return !field.Meaning.Hidden }) && position.isKey {
		f.Meaning.Hidden = position.origin&FromJSON != 0
		f.Meaning.AsJSON = !f.Meaning.Hidden
	}
}
