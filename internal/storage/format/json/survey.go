package json

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// schemaInferrer collects the keys and value types of all JSON in a dataset, in order to build a format.Plan.
type schemaInferrer struct {
	mu       sync.Mutex
	root     schemaNode
	numNodes int             // the number of nodes in the tree, excluding root
	filter   map[string]bool // the requested columns (true) and their enclosing objects (false); nil selects all
}

// maxNodes limits the size of the schema tree, and so the memory used by schema inference.
const maxNodes = 500_000

// schemaNode summarizes the values that one JSON key has had across all rows.
type schemaNode struct {
	name, column string
	position     int  // the earliest position of the key within its object
	kind         byte // the value type: '{', '[', '"', 't' (boolean) or '0' (number); 0 if only nulls were seen
	numbers      numberKinds
	shape        []int // the shape of the values, if they are numeric arrays
	isJSON       bool  // whether the values are kept as JSON text
	numValues    int   // the number of values seen, excluding empty objects
	members      map[string]*schemaNode
	strays       strayDetector
}

// NewPlan reads a whole dataset to infer its schema, and returns the plan for decoding it. If columns is not empty,
// the plan excludes all other JSON members. If a part is corrupt, NewPlan returns its error together with the plan
// for the remaining data.
func NewPlan(ctx context.Context, f *format.Format, set format.Set, columns []string) (*format.Plan, error) {
	s := &schemaInferrer{filter: columnFilter(columns)}
	if s.filter != nil && f.Name != formatName {
		s.filter["file_name"] = true // a folder's metadata files always need this column
	}
	set.Mode.Plan, set.Mode.SchemaInference = &format.Plan{}, s
	parts, err := f.Open(ctx, note.Discard, &set)
	if f.Folder && s.numNodes > 0 && !errors.Is(err, format.ErrInColumn) {
		parts, err = nil, context.Cause(ctx) // Open has already scanned the metadata files, which yield no columns during inference
	}
	if err != nil {
		return nil, err
	}
	errs := make([]error, len(parts))
	err = parallel.For(ctx, len(parts), 8, func(ctx context.Context, i int) error {
		errs[i] = format.ErrAgain
		for errors.Is(errs[i], format.ErrAgain) && ctx.Err() == nil {
			errs[i] = parts[i].Read(ctx, note.Discard, func([]format.Column) error { return nil })
		}
		if errors.Is(errs[i], errTooManyKeys) || errors.Is(errs[i], memory.ErrInsufficient) {
			return errs[i]
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	p, err := s.buildPlan()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", set.Files[0].Name, err)
	}
	return p, cmp.Or(errs...)
}

// add records the keys and types of the JSON value in o.text. The value is a whole row if column is "", and otherwise
// belongs to the named column.
func (s *schemaInferrer) add(o *Decoder, column string) (err error) {
	o.rows.Column("rows") // Rows needs at least one column
	if s.filter == nil {  // validate first, so that a skipped row does not affect the schema
		begin := o.pos
		if o.scratch, err = o.appendCompact(o.scratch[:0], 0); err != nil {
			return err
		}
		if err := o.expectEnd(); err != nil {
			return err
		}
		o.pos = begin
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if column == "" {
		err = s.addObject(o, &s.root, 0)
	} else {
		err = s.addMember(o, &s.root, []byte(column), 0, 0)
	}
	return err
}

func (s *schemaInferrer) addObject(o *Decoder, u *schemaNode, depth int) error {
	position := 0
	return o.forEachEntry('}', func() error {
		name, err := o.readKey()
		if err != nil {
			return err
		}
		position++
		if position == 1 {
			u.numValues++
		}
		return s.addMember(o, u, name, position, depth+1)
	})
}

// addMember consumes the value of the key name, and records it in the corresponding child of parent, which it creates
// if necessary. position is the key's position within its object.
func (s *schemaInferrer) addMember(o *Decoder, parent *schemaNode, name []byte, position, depth int) error {
	u, isTopLevel := parent.members[string(name)], parent == &s.root
	if u == nil {
		if parent.isJSON {
			return o.skipValue()
		}
		column := memberColumnName(parent.column, string(name))
		if _, wanted := s.filter[column]; s.filter != nil && !wanted {
			return o.skipValue()
		}
		if isTopLevel && len(parent.members) == maxColumns {
			return format.Mark(errTooManyKeys, format.ErrType)
		} else if !isTopLevel && (len(parent.members) == maxColumns || s.numNodes >= maxNodes) {
			s.collapse(parent)
			return o.skipValue()
		}
		if parent.members == nil {
			parent.members = map[string]*schemaNode{}
		}
		u = &schemaNode{name: string(name), column: column, position: maxColumns}
		parent.members[u.name] = u
		s.numNodes++
	}
	if o.peek() != 'n' {
		u.position = min(u.position, position)
	}
	return s.addValue(o, u, isTopLevel, depth)
}

func (s *schemaInferrer) addValue(o *Decoder, u *schemaNode, isTopLevel bool, depth int) (err error) {
	kind := o.peek()
	switch kind {
	case '{', '[', '"', 't', 'n':
	case 'f':
		kind = 't'
	default:
		kind = '0'
	}
	isLeaf := kind != 'n' && kind != '{'
	isUnwantedLeaf := isLeaf && s.filter != nil && !s.filter[u.column]
	if kind == 'n' || isUnwantedLeaf {
		u.numValues++
		return o.skipValue()
	}
	hasMixedTypes := u.kind != 0 && u.kind != kind
	isFirstObject := u.kind == 0 && kind == '{'
	isWantedWhole := func() bool { return s.filter[u.column] || isTopLevel && o.mode.Whole.Keeps(u.column) }
	if hasMixedTypes || isFirstObject && isWantedWhole() {
		s.collapse(u)
	}
	u.strays.hasOtherTypes = u.strays.hasOtherTypes || kind == '{'
	u.kind = kind
	if kind == '{' && !u.isJSON {
		return s.addObject(o, u, depth)
	}
	u.numValues++
	begin := o.pos
	err = u.addLeaf(o, kind)
	if err == nil {
		u.strays.add(o, begin)
	}
	return err
}

// addLeaf consumes a JSON value that is stored in a single column, and records its numeric range and array shape in
// u. kind is the value's type, encoded as in schemaNode.kind.
func (u *schemaNode) addLeaf(o *Decoder, kind byte) (err error) {
	o.numbers = 0
	switch begin := o.pos; {
	case u.isJSON || kind == '"' || kind == 't':
		return o.skipValue()
	case kind == '0':
		_, _, _, err = o.readNumber()
	default:
		if err := o.prepareForArray(); err != nil {
			return err
		}
		list, ok := o.readNumericArray()
		hasShape := ok && list.Shape[0] != 0
		shapeDiffers := hasShape && u.shape != nil && !slices.Equal(u.shape, list.Shape)
		if !ok || shapeDiffers {
			u.isJSON, o.pos = true, begin
			return o.skipValue()
		} else if hasShape {
			u.shape = list.Shape
		}
	}
	u.numbers |= o.numbers
	return err
}

// collapse marks u to be stored as JSON text instead of being flattened, and discards its descendants.
func (s *schemaInferrer) collapse(u *schemaNode) {
	for _, m := range u.members {
		s.collapse(m)
		s.numNodes--
	}
	u.isJSON, u.members = true, nil
}

// sortedMembers returns the children of u sorted by position and then by name, so that the result does not depend on
// the order of the rows.
func (u *schemaNode) sortedMembers() []*schemaNode {
	return slices.SortedFunc(maps.Values(u.members), func(a, b *schemaNode) int { return cmp.Or(a.position-b.position, cmp.Compare(a.name, b.name)) })
}

// collapseMaps finds the objects below u that have so many or such sparse keys that they are probably maps, and marks
// them to be stored as JSON text. It returns the number of remaining columns below u, and the total number of values
// in them.
func (s *schemaInferrer) collapseMaps(u *schemaNode) (columns, values int) {
	for _, m := range u.members {
		c, v := s.collapseMaps(m)
		cells := c * m.numValues
		isHugeAndSparse := c > 1000 && 10*v < cells
		isWideAndVerySparse := c > manyColumns && 100*v < cells
		isMap := c >= maxColumns || isHugeAndSparse || isWideAndVerySparse
		if s.filter == nil && isMap {
			s.collapse(m)
		}
		if len(m.members) == 0 {
			c, v = 1, m.numValues
		}
		columns, values = columns+c, values+v
	}
	return columns, values
}

// walkColumns calls visit for each descendant of u that becomes a column, passing its parent, the node itself and its
// key path. path is the key path of u.
func (u *schemaNode) walkColumns(path string, visit func(parent, m *schemaNode, path string)) {
	for _, m := range u.sortedMembers() {
		if m.kind == '{' && !m.isJSON {
			m.walkColumns(path+m.name+format.PathEnd, visit)
		} else if m.kind != 0 {
			visit(u, m, path+m.name+format.PathEnd)
		}
	}
}

// resolveNameCollisions marks objects to be stored as JSON text if flattening them would produce duplicate column
// names, as in {"a.b": 1, "a": {"b": 2}}.
func (s *schemaInferrer) resolveNameCollisions() {
	for again := true; again; {
		again = false
		parents := map[string]*schemaNode{}
		s.root.walkColumns("", func(parent, m *schemaNode, _ string) {
			if other := parents[m.column]; other != nil && other != parent {
				again = true
				if len(other.column) < len(parent.column) {
					other, parent = parent, other
				}
				s.collapse(other)
			}
			parents[m.column] = parent
		})
	}
}

func (s *schemaInferrer) buildPlan() (*format.Plan, error) {
	columns, values := s.collapseMaps(&s.root)
	if columns > maxColumns {
		for _, m := range s.root.members {
			if len(m.members) > 0 {
				s.collapse(m)
			}
		}
		columns, values = s.collapseMaps(&s.root)
	}
	if s.filter == nil && len(s.root.members) > 2000 && 1000*values < columns*s.root.numValues {
		return nil, tooManyKeysError(fmt.Sprintf("%d different keys, but each row uses only a few", len(s.root.members)))
	}
	s.resolveNameCollisions()
	p := &format.Plan{JSON: map[string]bool{}, Unsigned: map[string]bool{}, Only: s.filter}
	s.root.walkColumns("", func(_, m *schemaNode, path string) {
		p.First = cmp.Or(p.First, m.column)
		if m.isJSON || m.numbers.hasNoExactType() {
			p.JSON[path] = true
			addNote(p, path, m.strays.warning(m.column))
		} else if m.numbers&^inexactAsFloat == aboveInt64 {
			p.Unsigned[path] = true
		}
	})
	p.Nulls = p.First == ""
	for u := &s.root; p.Nulls && len(u.members) > 0; p.First = u.column {
		u = u.sortedMembers()[0]
	}
	return p, nil
}
