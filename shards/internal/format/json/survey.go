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
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// schemaInferrer collects the keys and value types of all JSON in a dataset, in order to build a format.Plan.
type survey struct {
	mu    sync.Mutex
	root  usage
	nodes int             // the number of nodes in the tree, excluding root
	only  map[string]bool // the requested columns (true) and their enclosing objects (false); nil selects all
}

// maxNodes limits the size of the schema tree, and so the memory used by schema inference.
const maxNodes = 500_000

// schemaNode summarizes the values that one JSON key has had across all rows.
type usage struct {
	name, column string
	position     int  // the earliest position of the key within its object
	kind         byte // the value type: '{', '[', '"', 't' (boolean) or '0' (number); 0 if only nulls were seen
	numbers      numberKinds
	shape        []int // the shape of the values, if they are numeric arrays
	json         bool  // whether the values are kept as JSON text
	values       int   // the number of values seen, excluding empty objects
	members      map[string]*usage
	strays       strays
}

// NewPlan reads a whole dataset to infer its schema, and returns the plan for decoding it. If columns is not empty,
// the plan excludes all other JSON members. If a part is corrupt, NewPlan returns its error together with the plan
// for the remaining data.
func NewPlan(ctx context.Context, f *format.Format, set format.Set, columns []string) (*format.Plan, error) {
	s := &survey{only: onlyColumns(columns)}
	if s.only != nil && f.Name != formatName {
		s.only["file_name"] = true // a folder's metadata files always need this column
	}
	ctx, _ = format.Collect(ctx)
	set.Mode.Plan, set.Mode.Survey = &format.Plan{}, s
	parts, err := f.Open(ctx, &set)
	if f.Folder && s.nodes > 0 && !errors.Is(err, format.ErrInColumn) {
		parts, err = nil, context.Cause(ctx) // Open has already scanned the metadata files, which yield no columns during inference
	}
	if err != nil {
		return nil, err
	}
	errs := make([]error, len(parts))
	err = parallel.For(ctx, len(parts), 8, func(ctx context.Context, i int) error {
		errs[i] = format.ErrAgain
		for errors.Is(errs[i], format.ErrAgain) && ctx.Err() == nil {
			errs[i] = parts[i].Read(ctx, func([]format.Column) error { return nil })
		}
		if errors.Is(errs[i], errNames) {
			return errs[i]
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	p, err := s.plan()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", set.Files[0].Name, err)
	}
	return p, cmp.Or(errs...)
}

// add records the keys and types of the JSON value in o.text. The value is a whole row if column is "", and otherwise
// belongs to the named column.
func (s *survey) add(o *Objects, column string) (err error) {
	o.rows.Column("rows") // Rows needs at least one column
	if s.only == nil {    // validate first, so that a skipped row does not affect the schema
		begin := o.at
		if o.scratch, err = o.compact(o.scratch[:0], 0); err != nil {
			return err
		}
		if err := o.end(); err != nil {
			return err
		}
		o.at = begin
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if column == "" {
		err = s.object(o, &s.root, 0)
	} else {
		err = s.member(o, &s.root, []byte(column), 0, 0)
	}
	return err
}

func (s *survey) object(o *Objects, u *usage, depth int) error {
	position := 0
	return o.each('}', func() error {
		name, err := o.key()
		if err != nil {
			return err
		}
		position++
		if position == 1 {
			u.values++
		}
		return s.member(o, u, name, position, depth+1)
	})
}

// addMember consumes the value of the key name, and records it in the corresponding child of parent, which it creates
// if necessary. position is the key's position within its object.
func (s *survey) member(o *Objects, parent *usage, name []byte, position, depth int) error {
	u, top := parent.members[string(name)], parent == &s.root
	if u == nil {
		if parent.json {
			return o.skipValue()
		}
		column := memberColumn(parent.column, string(name))
		if _, wanted := s.only[column]; s.only != nil && !wanted {
			return o.skipValue()
		}
		if top && len(parent.members) == maxNames {
			return format.Mark(errNames, format.ErrType)
		} else if !top && (len(parent.members) == maxNames || s.nodes >= maxNodes) {
			s.keep(parent)
			return o.skipValue()
		}
		if parent.members == nil {
			parent.members = map[string]*usage{}
		}
		u = &usage{name: string(name), column: column, position: maxNames}
		parent.members[u.name] = u
		s.nodes++
	}
	if o.peek() != 'n' {
		u.position = min(u.position, position)
	}
	return s.value(o, u, top, depth)
}

func (s *survey) value(o *Objects, u *usage, top bool, depth int) (err error) {
	kind := o.peek()
	switch kind {
	case '{', '[', '"', 't', 'n':
	case 'f':
		kind = 't'
	default:
		kind = '0'
	}
	isLeaf := kind != 'n' && kind != '{'
	isUnwantedLeaf := isLeaf && s.only != nil && !s.only[u.column]
	if kind == 'n' || isUnwantedLeaf {
		u.values++
		return o.skipValue()
	}
	hasMixedTypes := u.kind != 0 && u.kind != kind
	isFirstObject := u.kind == 0 && kind == '{'
	isWantedWhole := func() bool { return s.only[u.column] || top && o.mode.Whole.Keeps(u.column) }
	if hasMixedTypes || isFirstObject && isWantedWhole() {
		s.keep(u)
	}
	u.strays.others = u.strays.others || kind == '{'
	u.kind = kind
	if kind == '{' && !u.json {
		return s.object(o, u, depth)
	}
	u.values++
	begin := o.at
	err = u.add(o, kind)
	if err == nil {
		u.strays.add(o, begin)
	}
	return err
}

// addLeaf consumes a JSON value that is stored in a single column, and records its numeric range and array shape in
// u. kind is the value's type, encoded as in schemaNode.kind.
func (u *usage) add(o *Objects, kind byte) (err error) {
	o.numbers = 0
	switch begin := o.at; {
	case u.json || kind == '"' || kind == 't':
		return o.skipValue()
	case kind == '0':
		_, _, _, err = o.number()
	default:
		list, ok := o.list()
		hasShape := ok && list.Shape[0] != 0
		shapeDiffers := hasShape && u.shape != nil && !slices.Equal(u.shape, list.Shape)
		if !ok || shapeDiffers {
			u.json, o.at = true, begin
			return o.skipValue()
		} else if hasShape {
			u.shape = list.Shape
		}
	}
	u.numbers |= o.numbers
	return err
}

// collapse marks u to be stored as JSON text instead of being flattened, and discards its descendants.
func (s *survey) keep(u *usage) {
	for _, m := range u.members {
		s.keep(m)
		s.nodes--
	}
	u.json, u.members = true, nil
}

// sortedMembers returns the children of u sorted by position and then by name, so that the result does not depend on
// the order of the rows.
func (u *usage) sorted() []*usage {
	return slices.SortedFunc(maps.Values(u.members), func(a, b *usage) int { return cmp.Or(a.position-b.position, cmp.Compare(a.name, b.name)) })
}

// collapseMaps finds the objects below u that have so many or such sparse keys that they are probably maps, and marks
// them to be stored as JSON text. It returns the number of remaining columns below u, and the total number of values
// in them.
func (s *survey) findMaps(u *usage) (columns, values int) {
	for _, m := range u.members {
		c, v := s.findMaps(m)
		cells := c * m.values
		isHugeAndSparse := c > 1000 && 10*v < cells
		isWideAndVerySparse := c > manyColumns && 100*v < cells
		isMap := c >= maxNames || isHugeAndSparse || isWideAndVerySparse
		if s.only == nil && isMap {
			s.keep(m)
		}
		if len(m.members) == 0 {
			c, v = 1, m.values
		}
		columns, values = columns+c, values+v
	}
	return columns, values
}

// walkColumns calls visit for each descendant of u that becomes a column, passing its parent, the node itself and its
// key path. path is the key path of u.
func (u *usage) walk(path string, visit func(parent, m *usage, path string)) {
	for _, m := range u.sorted() {
		if m.kind == '{' && !m.json {
			m.walk(path+m.name+format.PathEnd, visit)
		} else if m.kind != 0 {
			visit(u, m, path+m.name+format.PathEnd)
		}
	}
}

// resolveNameCollisions marks objects to be stored as JSON text if flattening them would produce duplicate column
// names, as in {"a.b": 1, "a": {"b": 2}}.
func (s *survey) separate() {
	for again := true; again; {
		again = false
		parents := map[string]*usage{}
		s.root.walk("", func(parent, m *usage, _ string) {
			if other := parents[m.column]; other != nil && other != parent {
				again = true
				if len(other.column) < len(parent.column) {
					other, parent = parent, other
				}
				s.keep(other)
			}
			parents[m.column] = parent
		})
	}
}

func (s *survey) plan() (*format.Plan, error) {
	columns, values := s.findMaps(&s.root)
	if columns > maxNames {
		for _, m := range s.root.members {
			if len(m.members) > 0 {
				s.keep(m)
			}
		}
		columns, values = s.findMaps(&s.root)
	}
	if s.only == nil && len(s.root.members) > 2000 && 1000*values < columns*s.root.values {
		return nil, tooManyNames(fmt.Sprintf("%d different keys, but each row uses only a few", len(s.root.members)))
	}
	s.separate()
	p := &format.Plan{JSON: map[string]bool{}, Unsigned: map[string]bool{}, Only: s.only}
	s.root.walk("", func(_, m *usage, path string) {
		p.First = cmp.Or(p.First, m.column)
		if m.json || m.numbers.fitNoType() {
			p.JSON[path] = true
			addNote(p, path, m.strays.note(m.column))
		} else if m.numbers&^noFloat == aboveInt64 {
			p.Unsigned[path] = true
		}
	})
	p.Nulls = p.First == ""
	for u := &s.root; p.Nulls && len(u.members) > 0; p.First = u.column {
		u = u.sorted()[0]
	}
	return p, nil
}
