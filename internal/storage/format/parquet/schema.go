package parquet

import (
	"bytes"
	"fmt"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/bitutil"
	"github.com/apache/arrow/go/v15/arrow/memory"
	"github.com/parquet-go/parquet-go"
	pq "github.com/parquet-go/parquet-go/format"

	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// node is a field in the schema of a Parquet file. Its values are converted to an Arrow array.
//
// Parquet stores only the leaves of a schema, each as a flat sequence of values. Two small integers, called levels,
// record where each value belongs. The repetition level is 0 if the value begins a row, and otherwise the depth of
// the list that it continues. The definition level counts the optional or repeated fields on the value's path that
// are present. A null or an empty list has levels too, but no value. For a nullable list of nullable numbers:
//
//	row        repetition  definition  values
//	[7, 8]     0 1         3 3         7 8
//	[null, 9]  0 1         2 3         9
//	[]         0           1
//	null       0           0
//
// The list's node has slotLevel 0, validLevel 1 and itemLevel 2. The numbers' node has slotLevel 2 and validLevel 3.
// From the levels, node.buildArray computes Arrow's representation: the offsets 0 2 4 4 4, and a validity bitmap.
type node struct {
	arrow.Field
	children []*node // the fields of a struct, or the element of a list
	leaf     int     // the index of the first leaf column in this subtree
	// The minimum definition levels at which the node has a slot in its enclosing list (slotLevel), is not null
	// (validLevel), and is a non-empty list (itemLevel). itemLevel is 0 if the node is not a list.
	slotLevel, validLevel, itemLevel byte
	listDepth                        byte // the number of lists that enclose the node
	isVariant                        bool
}

// newNode builds the schema tree for c, and appends its leaf columns to *leaves. slotLevel is the definition level at
// which the enclosing list is non-empty, or 0 outside lists. If isItem is set, a repeated c is treated as a list
// element, not as a list.
func newNode(c *parquet.Column, slotLevel int, isItem bool, leaves *[]*leaf) (*node, error) {
	n := &node{leaf: len(*leaves), slotLevel: byte(slotLevel), validLevel: byte(c.MaxDefinitionLevel()), listDepth: byte(c.MaxRepetitionLevel())}
	n.Name, n.Nullable = c.Name(), true
	children := c.Columns()
	repeated := c // the repeated field, if c is a list
	switch {
	case c.Repeated() && !isItem: // a bare repeated field, without a LIST group
		n.validLevel--
		n.listDepth--
	case c.Leaf():
		l := newLeaf(c)
		*leaves = append(*leaves, l)
		n.Type = l.typ
		if c.Type().String() == "JSON" {
			n.Metadata = arrow.NewMetadata([]string{ipcfile.Extension}, []string{ipcfile.JSONType})
		}
		return n, nil
	case len(children) == 1 && children[0].Repeated() && (c.Type().String() == "LIST" || c.Type().String() == "MAP"):
		repeated = children[0]
	default:
		var fields []arrow.Field
		for _, child := range children {
			b, err := newNode(child, slotLevel, false, leaves)
			if err != nil {
				return nil, err
			}
			n.children, fields = append(n.children, b), append(fields, b.Field)
		}
		n.Type = arrow.StructOf(fields...)
		if logical := c.Type().LogicalType(); logical != nil {
			_, n.isVariant = logical.Value.(*pq.VariantType)
		}
		if len(fields) == 0 {
			return nil, fmt.Errorf("cannot read Parquet column %q because it is a struct with no fields", c.Path())
		}
		return n, nil
	}
	n.itemLevel = byte(repeated.MaxDefinitionLevel())
	element, isRepeatedElement := repeated, true
	// Old writers omit the group between a list and its element.
	if isThreeLevelList(c, repeated) {
		element, isRepeatedElement = repeated.Columns()[0], false
	}
	items, err := newNode(element, int(n.itemLevel), isRepeatedElement, leaves)
	if err != nil {
		return nil, err
	}
	n.children, n.Type = []*node{items}, arrow.ListOf(items.Type)
	if entries, ok := items.Type.(*arrow.StructType); ok && c.Type().String() == "MAP" && len(entries.Fields()) == 2 {
		n.Type = arrow.MapOf(entries.Field(0).Type, entries.Field(1).Type)
	}
	return n, nil
}

// isThreeLevelList reports whether list uses Parquet's standard LIST layout, in which the repeated field is a group
// that wraps the element. In the legacy layouts, the repeated field is the element itself.
func isThreeLevelList(list, repeated *parquet.Column) bool {
	if list == repeated || list.Type().String() != "LIST" {
		return false
	}
	if children := repeated.Columns(); len(children) != 1 || children[0].Repeated() {
		return false
	}
	return repeated.Name() != "array" && repeated.Name() != list.Name()+"_tuple"
}

// restoreTimeZones applies the stored time zones to all timestamp columns in n's subtree, and returns n's updated
// Arrow field.
func (n *node) restoreTimeZones(leaves []*leaf) arrow.Field {
	var children []arrow.Field
	for _, b := range n.children {
		children = append(children, b.restoreTimeZones(leaves))
	}
	switch n.Type.(type) {
	case *arrow.StructType:
		n.Type = arrow.StructOf(children...)
	case *arrow.ListType:
		n.Type = arrow.ListOfField(children[0])
	case *arrow.MapType:
		n.Type = arrow.MapOf(n.children[0].children[0].Type, n.children[0].children[1].Type)
	default:
		n.Type = leaves[n.leaf].restoreTimeZone()
	}
	return n.Field
}

// project returns a copy of n in which the struct fields that are not chosen are nil. It appends the indices of the
// remaining leaf columns to *leaves. The leaf numbers in the copy are positions in that slice.
func (n *node) project(chosen ipcfile.FieldMask, leaves *[]int) *node {
	c := *n
	c.leaf, c.children = len(*leaves), make([]*node, len(n.children))
	if len(n.children) == 0 {
		*leaves = append(*leaves, n.leaf)
	}
	for i, b := range n.children {
		if n.itemLevel > 0 {
			c.children[i] = b.project(chosen, leaves)
		} else if childChoice, ok := chosen.Field(i); ok {
			c.children[i] = b.project(childChoice, leaves)
		}
	}
	return &c
}

func nullArray(rows int) arrow.Array { return arrays.NewNull(rows) }

// buildArray assembles n's Arrow array from the block of rows that columns have just read.
func (n *node) buildArray(columns []*columnReader) arrow.Array {
	c := columns[n.leaf]
	if len(n.children) == 0 {
		return c.buildArray(n.slotLevel)
	}
	children := make([]arrow.ArrayData, len(n.children))
	items := 0
	for i, b := range n.children {
		if b != nil {
			children[i] = b.buildArray(columns).Data()
			items = children[i].Len()
		}
	}
	for i, b := range n.children {
		if b == nil {
			children[i] = nullArray(items).Data()
		}
	}
	var valid []byte
	length, nulls := 0, 0
	add := func(level byte) {
		if length%8 == 0 {
			valid = append(valid, 0)
		}
		if level >= n.validLevel {
			bitutil.SetBit(valid, length)
		} else {
			nulls++
		}
		length++
	}
	buffers := make([]*memory.Buffer, 1, 2)
	if n.itemLevel > 0 {
		offsets := []int32{0}
		for i := 0; i < len(c.definitions); i++ {
			level := c.definitions[i]
			switch repetition := c.repetitions[i]; {
			case repetition > n.listDepth+1 || level < n.slotLevel:
				continue
			case repetition <= n.listDepth:
				add(level)
				offsets = append(offsets, offsets[length-1])
			}
			if level >= n.itemLevel {
				offsets[length]++
			}
			further := c.countRemainingItems(i)
			offsets[length] += int32(further)
			i += further
		}
		buffers = append(buffers, memory.NewBufferBytes(arrow.GetBytes(offsets)))
	} else if len(c.definitions) == 0 {
		length = children[0].Len()
	} else {
		for i, level := range c.definitions {
			if level >= n.slotLevel && (len(c.repetitions) == 0 || c.repetitions[i] <= n.listDepth) {
				add(level)
			}
		}
	}
	if nulls > 0 {
		buffers[0] = memory.NewBufferBytes(valid)
	}
	return arrays.MakeFromData(arrays.NewData(n.Type, length, buffers, children, nulls, 0))
}

// countRemainingItems is a fast path for lists that are not nested. If entry i starts a row, and the row's remaining
// items are all non-null, it returns their count. Otherwise it returns 0, and the caller must examine each entry.
func (c *columnReader) countRemainingItems(i int) int {
	if c.repetitions[i] != 0 || c.column.MaxRepetitionLevel() != 1 {
		return 0
	}
	further, _, _ := bytes.Cut(c.repetitions[i+1:], []byte{0})
	if bytes.Count(c.definitions[i+1:][:len(further)], []byte{c.maxDefinition}) != len(further) {
		return 0
	}
	return len(further)
}
