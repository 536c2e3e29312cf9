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

// Field says how a type is stored. Its Size is 0 unless its Arrow type has one. It has no kind Integer.
type Field struct {
	Base
	Meaning value.Meaning
	Of      []Field

	// These are only set for keys.
	Exact bool // whether the key needs an exact column
	Index bool // whether it is the index of a pandas DataFrame
	Named bool // whether its images have the names of their files
}

// Equal reports whether two tables have the same schema.
func Equal(a, b []Field) bool { return reflect.DeepEqual(a, b) }

// Flat returns the column that batches have for a key, unless its Meaning is Typed.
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

// Fields says how the keys of a table are stored. With tensors, lists of numbers that all have one length
// get that length in their type, so that batches need no padding.
//
// Numbers, text, bytes and images, and lists of numbers that can be a column of a batch, are plain. They
// are stored as batches have them. All other keys are Typed.
//
// Objects whose keys differ, such as the arguments of tool calls, don't fit a struct: other programs would
// see the keys of all objects in each. So they are stored as JSON, if batches have them as JSON anyway.
//
// An unfinished write records its types, and not its fields. The fields of a recorded type must therefore never
// change. That rule for objects, and the one for tensors of many shapes, apply only to keys that are Revised.
func Fields(keys []Type, tensors bool) []Field {
	fields := make([]Field, len(keys))
	uses := map[string]int{} // of the names in batches
	for i := range keys {
		fields[i] = keyField(&keys[i], tensors)
		fields[i].eachColumn(keys[i].Name, func(name string) { uses[name]++ })
	}
	for i := range keys {
		key, f := &keys[i], &fields[i]
		isTaken := false
		f.eachColumn(key.Name, func(name string) { isTaken = isTaken || uses[name] > 1 })
		if isTaken && f.Kind == Struct && key.Has(Made|FromJSON) {
			f.Meaning.AsJSON = true
		}
		if f.Exact && Find(keys, key.Name+value.ExactSuffix, 0) != nil {
			*f = tagged(key.Name)
		}
	}
	if slices.ContainsFunc(fields, Field.hasRaggedNumbers) {
		fixLengths(fields)
	}
	return fields
}

// hasRaggedNumbers reports whether batches have a list of numbers in this field whose rows differ in length.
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

// fixLengths gives lists of one length a fixed shape. Beside lists that differ in length, they are no
// tokens, but such things as embeddings, which a limit on the length must not cut.
func fixLengths(fields []Field) {
	for i := range fields {
		fields[i].Meaning.Varies = false
		fixLengths(fields[i].Of)
	}
}

// eachColumn calls use with the name of each column that batches have for a field.
func (f *Field) eachColumn(name string, use func(name string)) {
	switch {
	case f.Meaning.Hidden:
	case f.Kind == List && !f.Meaning.AsJSON:
		f.Of[0].eachColumn(name, use)
	case f.Kind == Struct && !f.Meaning.AsJSON && !f.Meaning.AsBytes:
		for i := range f.Of {
			f.Of[i].eachColumn(name+"."+f.Of[i].Name, use)
		}
	default:
		use(name)
	}
}

func keyField(key *Type, tensors bool) Field {
	r := rules{tensors: tensors, isRevised: key.Has(Revised)}
	isPlain := key.isNumeric() && key.isRectangular() && !key.Has(FromJSON|AsJSON) && key.Extension == ""
	f := r.field(key, place{isKey: true, isPlain: isPlain, origin: key.Facts})
	f.Exact = r.isInexact || r.isRounded && (!isPlain || key.Has(Mixed))
	switch f.Kind {
	case Number, Bool, Text, JSON, Tagged, Image:
		isPlain = true
	case Bytes:
		isPlain = f.Size == 0
	}
	if r.isRevised && key.Has(FromJSON) && !key.Has(AsJSON) && key.Kind == Struct && len(key.Of) == 0 {
		f.Meaning.Hidden = true // as in a JSON file, objects that are all empty give no column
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

// isNumeric reports whether a type has numbers or booleans, perhaps in lists without nulls.
func (t *Type) isNumeric() bool {
	if t.Kind != List {
		return (t.Kind == Number || t.Kind == Bool) && !t.overflows()
	}
	item := &t.Of[0]
	isEmpty := item.Kind == Null && t.Has(Made|FromJSON)
	return !item.Has(Nulls) && (isEmpty || item.isNumeric())
}

// hasVaryingKeys reports whether the values are objects that differ in their keys, or in the order of those.
func (t *Type) hasVaryingKeys() bool {
	return t.Kind == Struct && (t.Has(Inexact) || slices.ContainsFunc(t.Of, isOptional))
}

// fitsJSON reports whether other programs can read the values from JSON as well as from Arrow's types. That isn't
// so for images, bytes, times and tensors, which would need tags.
func (t *Type) fitsJSON() bool {
	switch t.Kind {
	case Null, Bool, Number, Integer, Text, JSON, Tagged, List, Struct:
		hasTuples := t.Kind == List && t.Has(Inexact)
		return !hasTuples && !t.Has(Tensor) && !slices.ContainsFunc(t.Of, func(inner Type) bool { return !inner.fitsJSON() })
	}
	return false
}

// rules computes the Field of one key.
type rules struct {
	tensors   bool
	isRevised bool
	isInexact bool
	isRounded bool
}

// place is the position of a type within a key's nested type.
type place struct {
	isKey     bool
	isPlain   bool   // whether the key has plain numbers
	isItem    bool   // whether it is the item of a list
	inList    bool   // whether a list is around it
	inJSON    bool   // whether batches have a type around it as JSON
	inTensor  bool   // whether it is part of a tensor that rows give back
	isDense   bool   // whether it is an inner level of lists that batches have as a tensor
	inNull    bool   // whether it or a struct around it is null in some row
	extension string // of it or of a type around it, which dictates the sizes of its lists
	origin    Facts  // of the nearest type that has seen a value
}

func (r *rules) field(t *Type, at place) Field {
	if t.Has(Seen) {
		at.origin = t.Facts
	}
	at.inNull = at.inNull || t.Has(Nulls|Absent)
	at.extension = cmp.Or(at.extension, t.Extension)
	f := Field{Base: t.Base}
	f.Size = 0
	isContainer := t.Kind == List || t.Kind == Map || t.Kind == Struct
	switch {
	case t.Has(Hidden) && !t.Has(Seen):
		f.Base = Base{Name: t.Name}
		f.Meaning.Hidden = true
	case t.Kind == Tagged || t.Kind == Integer || t.overflows() || t.Kind == Struct && len(t.Of) == 0,
		t.Has(AsJSON) && !isContainer && t.Kind != JSON,
		r.isRevised && (at.inJSON || t.Has(AsJSON) && !at.inList) && t.hasVaryingKeys() && t.fitsJSON():
		return tagged(t.Name)
	case t.Kind == Null:
		nullField(&f, at)
	case t.Kind == Bool && at.isPlain && t.Has(Made):
		f.Kind = Number
		f.Number = batch.Uint8
		f.Meaning.Bool = true
	case t.Kind == Bytes && t.Has(Fixed) && t.Size > 0:
		f.Size = t.Size
	case t.Kind == Image:
		f.Meaning.Photo = t.Has(Photo) && !t.Has(OwnMode)
		r.isInexact = r.isInexact || t.Has(Photo) && t.Has(OwnMode)
	case t.Kind == Decimal:
		r.decimal(&f, t)
	case t.Has(Far) && t.Has(Widened): // the finer unit may not hold them
		f.Unit = max(f.Unit, time.Microsecond)
		r.isInexact = true
	case t.Kind == List:
		r.list(&f, t, at)
	case isContainer:
		r.fields(&f, t, at)
	}
	r.isInexact = r.isInexact || t.Has(Inexact) && !(at.isPlain && t.Has(Tensor|Fixed)) || at.inTensor && t.Has(Widened)
	hasCounts := slices.ContainsFunc(f.Of, func(inner Field) bool { return inner.Meaning.AsCount }) // Arrow's reader drops the meanings in maps
	f.Meaning.AsCount = hasCounts || f.Kind == Duration && t.Has(AsCount) && at.inList
	r.isRounded = r.isRounded || t.Has(Rounded)
	if at.origin&FromJSON != 0 && !at.isKey {
		f.Meaning.Nulls = value.NullsStay
	}
	return f
}

func tagged(name string) Field {
	return Field{Base: Base{Name: name, Kind: Tagged}, Meaning: value.Meaning{Tagged: true}}
}

// nullField gives values that were all null the type that batches have for them.
func nullField(f *Field, at place) {
	switch {
	case at.origin&(Made|FromJSON) == 0 || at.inJSON:
	case at.isItem && at.origin&FromJSON != 0:
		f.Kind = Number
		f.Number = batch.Int64
	case at.isItem || at.isKey:
		f.Kind = Number
		f.Number = batch.Float64
	default:
		f.Meaning.Hidden = true
	}
}

// The digits of Arrow's decimals.
const (
	Digits128 = 38
	Digits256 = 76
)

func (r *rules) decimal(f *Field, t *Type) {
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

func (r *rules) list(f *Field, t *Type, at place) {
	isArray := t.isNumeric() && t.isRectangular()
	isColumn := isArray && !(at.origin&FromJSON != 0 && t.innermost().Kind == Bool) // as JSON files are read
	hasManyShapes := r.isRevised && t.Has(Tensor) && !t.isRectangular()
	if !at.inJSON && !at.inList && (t.Has(AsJSON) || hasManyShapes || at.origin&(Made|FromJSON) != 0 && !isColumn) {
		f.Meaning.AsJSON = true
		f.Meaning.AsArrays = r.isRevised && !t.isRectangular() && (t.Has(Tensor) || t.Of[0].Has(Tensor))
		at.inJSON = true
	}
	isOuter := isArray && !at.inList && !at.inJSON && at.extension == ""
	switch {
	case t.Size <= 0 || strings.HasPrefix(at.extension, "datasets."): // which stores tensors as lists of any length
	case t.Has(Fixed|Tensor) && !t.Has(Varying), at.isDense:
		f.Size = t.Size
	case isOuter && r.tensors && t.Has(Seen) && (t.Has(Made) || !at.inNull): // a fill leaves the source's null lists empty
		f.Size = t.Size
		f.Meaning.Varies = true
	}
	if at.isPlain {
		f.Meaning.List = at.isKey && f.Size > 0 && !t.Has(Tensor)
	} else if t.Has(Tensor) {
		areArrays := isArray || r.isRevised && t.isNumeric()                                           // each may have a shape of its own
		f.Meaning.Tensor = !t.Has(Varying) && (areArrays && !t.Has(Fixed) || t.innermost().Has(Nulls)) // rows with nulls are lists
		r.isInexact = r.isInexact || !f.Meaning.Tensor
		at.inTensor = true
	}
	at.isDense = at.isDense || isOuter
	at.isKey = false
	at.isItem = true
	at.inList = true
	f.Of = []Field{r.field(&t.Of[0], at)}
	if at.isPlain { // only the key has a meaning
		f.Meaning.Bool = f.Of[0].Meaning.Bool
		f.Of[0].Meaning = value.Meaning{}
	}
}

// fields sets the types in a Struct or a Map.
func (r *rules) fields(f *Field, t *Type, at place) {
	f.Meaning.AsJSON = !at.inJSON && !at.inList && (t.Has(AsJSON) || t.Kind == Map && t.Has(Made))
	f.Meaning.AsBytes = t.Has(AsBytes) && len(t.Of) == 2 && t.Of[0].Name == "bytes" && t.Of[0].Kind == Bytes && t.Of[1].Name == "path"
	within := place{inList: at.inList || t.Kind == Map, inJSON: at.inJSON || f.Meaning.AsJSON || t.Kind == Map, origin: at.origin}
	within.inNull, within.extension = at.inNull, at.extension
	for i := range t.Of {
		own := &t.Of[i]
		field := r.field(own, within)
		field.Meaning.Optional = own.Has(Absent) && !own.Has(Nulls)
		r.isInexact = r.isInexact || own.Has(Absent) && own.Has(Nulls)
		f.Of = append(f.Of, field)
	}
	if !slices.ContainsFunc(f.Of, func(field Field) bool { return !field.Meaning.Hidden }) && at.isKey {
		f.Meaning.Hidden = at.origin&FromJSON != 0
		f.Meaning.AsJSON = !f.Meaning.Hidden
	}
}
