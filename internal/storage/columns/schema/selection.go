package schema

import (
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Selection specifies which columns a batch contains, and how their rows are filled, padded and truncated. The fields
// are documented in shards.Options.
type Selection struct {
	Columns     []string
	AsLists     []string
	Optional    []string
	Matrices    map[string][]string
	Fill, Pad   map[string]float64
	FillText    map[string]string
	Hashes      map[string]int64 // the N of each column of type hash:N
	LooseFill   bool
	MaxLength   int
	LoosePad    bool
	PadMultiple int
	Nulls       bool
	Whole       bool

	// Exemptions has the columns that MaxLength does not apply to. It may be nil.
	Exemptions *Exemptions

	// Arrange, if not nil, sorts the automatically selected columns of a matrix in place.
	Arrange func(members []string)

	isPartial bool // whether this selection covers only a subset of the batch's columns; see Split
}

// KeepsNested reports whether columns of the given kind are delivered as nested values because Whole is set. The
// caller is then responsible for their nulls and lists.
func (o Selection) KeepsNested(kind string) bool {
	return o.Whole && (kind == "value" || kind == "json")
}

// WantsLists reports whether the named fixed-shape column should be read as variable-length lists. oneLength
// indicates that its shape is only fixed because all of its lists happen to have the same length.
func (o Selection) WantsLists(column string, oneLength bool) bool {
	if o.Whole { // individual rows are returned as they were written
		return oneLength
	}
	_, padded := o.Pad[column]
	return padded || slices.Contains(o.AsLists, column) || oneLength && (o.MaxLength > 0 || slices.Contains(o.AsLists, Wildcard))
}

// unnamedIndex matches the column names that pandas generates for an unnamed index, and the name of an empty JSON key.
var unnamedIndex = lazy.Regexp(`^(__index_level_\d+__|Unnamed: 0|Unnamed)$`)

// CatchAllMatrix returns the name of the matrix that collects all columns not selected elsewhere, or "" if there is
// none.
func (o Selection) CatchAllMatrix() string {
	for _, name := range slices.Sorted(maps.Keys(o.Matrices)) {
		if len(o.Matrices[name]) == 0 {
			return name
		}
	}
	return ""
}

// Names returns the names of the batch columns, and the member columns of each matrix. An empty names result selects
// every column in the file. fileColumns lists the file's columns. index lists its pandas index columns, which a
// catch-all matrix excludes.
func (o Selection) Names(index []string, fileColumns func() ([]string, error)) (names []string, matrices map[string][]string, err error) {
	if len(o.Matrices) == 0 {
		return o.Columns, nil, nil
	}
	names, matrices = o.Columns, maps.Clone(o.Matrices)
	hasNoMembers := func(name string) bool { return len(matrices[name]) == 0 }
	sorted := slices.Sorted(maps.Keys(matrices))
	if len(names) == 0 || slices.ContainsFunc(sorted, hasNoMembers) {
		columns, err := fileColumns()
		if err != nil {
			return nil, nil, err
		}
		chosen := slices.Concat(append(slices.Collect(maps.Values(matrices)), names)...)
		slices.Sort(chosen)
		var unselected []string
		for _, name := range columns {
			if _, found := slices.BinarySearch(chosen, name); !found {
				unselected = append(unselected, name)
			}
		}
		if i := slices.IndexFunc(sorted, hasNoMembers); i >= 0 {
			isIndex := func(name string) bool { return slices.Contains(index, name) || unnamedIndex().MatchString(name) }
			matrices[sorted[i]], unselected = slices.DeleteFunc(unselected, isIndex), nil
			if o.Arrange != nil {
				o.Arrange(matrices[sorted[i]])
			}
		}
		if len(names) == 0 {
			names = append(unselected, sorted...)
		}
	}
	for _, name := range sorted {
		if hasNoMembers(name) {
			return nil, nil, fault.Optionf("shards: Options.Matrices: matrix %q has no columns, because all columns are already "+
				"selected individually or by other matrices; list its columns explicitly", name)
		}
		if !slices.Contains(names, name) {
			names = append(slices.Clip(names), name)
		}
		if n := len(slices.DeleteFunc(slices.Clone(names), func(s string) bool { return s != name })); n != 1 {
			return nil, nil, fault.Optionf("shards: Options.Matrices: batches would have %d columns named %q; "+
				"give the matrix a name that no other column has, and do not repeat that name in Options.Columns", n, name)
		}
	}
	return names, matrices, nil
}

// Matrix returns the field for a matrix that concatenates the columns at the indexes in members.
func Matrix(name string, columns []batch.Field, members []int) (batch.Field, error) {
	f, values := batch.Field{Name: name, Type: columns[members[0]].Type}, 0
	for _, i := range members {
		c := columns[i]
		if c.Ragged() {
			return f, fault.Optionf("shards: Options.Matrices: matrix %q cannot include variable-length column %v; "+
				"leave the column out of the matrix or, if it contains text, use Options.Types to read it as a category or to hash it; "+
				"if it contains numbers with leading zeros, which CSV files keep as text, set its type to int64", name, c)
		}
		if c.Type != f.Type || c.Type >= batch.Float16 {
			f.Type = batch.Float32
		}
		values += c.Values()
	}
	f.Shape = []int{values}
	return f, nil
}

// List specifies how the rows of a list column are truncated and padded.
type List struct {
	MaxLength int    // see Limit
	Pad       []byte // the encoded padding value, or nil for no padding
	Multiple  int    // if not 0, the padded length is a multiple of this number
	Warning   string // set if the padding value had to be rounded

	isExempt *atomic.Bool // see Exemptions; may be nil
}

// unlimited exceeds the length of any list, and can be added to an offset without overflow.
const unlimited = math.MaxInt / 2

// Limit returns the length to which longer lists are truncated: MaxLength, unless the column is exempt.
func (l *List) Limit() int {
	if l.isExempt != nil && l.isExempt.Load() {
		return unlimited
	}
	return l.MaxLength
}

// Lists returns the truncation and padding settings for each column.
func (o Selection) Lists(columns []Column) ([]List, error) {
	lists, hasLists := make([]List, len(columns)), false
	for i, c := range columns {
		lists[i].MaxLength = unlimited
		if c.IsList() && o.MaxLength > 0 {
			lists[i].MaxLength, hasLists = o.MaxLength, true
			lists[i].isExempt = o.Exemptions.flag(c.Name)
		}
		hasLists = hasLists || o.KeepsNested(c.Kind)
	}
	needsLists := o.MaxLength > 0 && !o.isPartial && !o.LoosePad
	if needsLists && !hasLists {
		return nil, fault.Optionf("shards: Options.MaxLength requires a column of variable-length lists, but none is selected; " +
			"omit the option, or select a column such as a list of token IDs")
	}
	for _, name := range slices.Sorted(maps.Keys(o.Pad)) {
		i := slices.IndexFunc(columns, func(c Column) bool { return c.Name == name })
		isMissingOrText := i < 0 || columns[i].Kind == "string"
		switch {
		case o.LoosePad && isMissingOrText:
			continue
		case i < 0:
			return nil, fault.Optionf("shards: Options.Pad specifies column %q, but the batches have no such column", name)
		case !columns[i].IsList():
			return nil, fault.Optionf("shards: Options.Pad cannot be applied to column %q, "+
				"which does not contain variable-length lists", name)
		}
		lists[i].Pad = value.EncodeNumber(columns[i].Type, o.Pad[name])
		if lists[i].Pad == nil {
			return nil, fault.Optionf("shards: Options.Pad: cannot pad column %q with %v: the value is not valid for type %v",
				name, o.Pad[name], columns[i].Type)
		}
		lists[i].Multiple = o.PadMultiple
		lists[i].Warning = roundingWarning("Pad", columns[i], o.Pad[name])
	}
	return lists, padding.Check(o.PadMultiple)
}
