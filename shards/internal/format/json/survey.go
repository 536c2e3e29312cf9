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

// survey collects the types and keys of all JSON in a data set.
type survey struct {
	mu    sync.Mutex
	root  usage
	nodes int             // below root
	only  map[string]bool // see Plan.Only
}

// maxNodes limits the memory of a survey.
const maxNodes = 500_000

// usage says what a member has held.
type usage struct {
	name, column string
	position     int  // its lowest index in an object
	kind         byte // the first byte of its values: { [ " t, or 0 as a digit; zero for nulls
	numbers      numberKinds
	shape        []int // of lists of numbers
	json         bool  // whether it stays JSON
	values       int   // how often it was there; empty objects don't count
	members      map[string]*usage
	strays       strays
}

// NewPlan reads a data set and returns its plan. If columns are given, the plan leaves out all
// other JSON. If a part is damaged, NewPlan returns its error and the plan for all else.
func NewPlan(ctx context.Context, f *format.Format, set format.Set, columns []string) (*format.Plan, error) {
	s := &survey{only: onlyColumns(columns)}
	if s.only != nil && f.Name != formatName {
		s.only["file_name"] = true // of metadata files
	}
	ctx, _ = format.Collect(ctx)
	set.Mode.Plan, set.Mode.Survey = &format.Plan{}, s
	parts, err := f.Open(ctx, &set)
	if f.Folder && s.nodes > 0 && !errors.Is(err, format.ErrInColumn) {
		parts, err = nil, context.Cause(ctx) // Open has read metadata files, and got no columns from them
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

// add adds the text of o: a row, or the value of a column if that isn't "".
func (s *survey) add(o *Objects, column string) (err error) {
	o.rows.Column("rows") // Rows needs a column
	if s.only == nil {    // a row that may be skipped must leave no trace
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

// member adds the value of a member of parent.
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
	if kind == 'n' || kind != '{' && s.only != nil && !s.only[u.column] {
		u.values++
		return o.skipValue()
	}
	if u.kind != 0 && u.kind != kind || u.kind == 0 && kind == '{' && (s.only[u.column] || top && o.mode.Whole.Keeps(u.column)) {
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

// add adds a value that doesn't become several columns. kind is as in usage.
func (u *usage) add(o *Objects, kind byte) (err error) {
	o.numbers = 0
	switch begin := o.at; {
	case u.json || kind == '"' || kind == 't':
		return o.skipValue()
	case kind == '0':
		_, _, _, err = o.number()
	default:
		list, ok := o.list()
		if !ok || list.Shape[0] != 0 && u.shape != nil && !slices.Equal(u.shape, list.Shape) {
			u.json, o.at = true, begin
			return o.skipValue()
		} else if list.Shape[0] != 0 {
			u.shape = list.Shape
		}
	}
	u.numbers |= o.numbers
	return err
}

// keep makes a member stay JSON, and forgets the members in it.
func (s *survey) keep(u *usage) {
	for _, m := range u.members {
		s.keep(m)
		s.nodes--
	}
	u.json, u.members = true, nil
}

// sorted returns the members in an order that doesn't depend on the order of the rows.
func (u *usage) sorted() []*usage {
	return slices.SortedFunc(maps.Values(u.members), func(a, b *usage) int { return cmp.Or(a.position-b.position, cmp.Compare(a.name, b.name)) })
}

// findMaps keeps the objects in u that are used as maps. It returns the number of columns
// that are left, and of their values.
func (s *survey) findMaps(u *usage) (columns, values int) {
	for _, m := range u.members {
		c, v := s.findMaps(m)
		cells := c * m.values
		if s.only == nil && (c >= maxNames || c > 1000 && 10*v < cells || c > manyColumns && 100*v < cells) {
			s.keep(m)
		}
		if len(m.members) == 0 {
			c, v = 1, m.values
		}
		columns, values = columns+c, values+v
	}
	return columns, values
}

// walk calls visit for the members that become columns, and passes their parents.
func (u *usage) walk(path string, visit func(parent, m *usage, path string)) {
	for _, m := range u.sorted() {
		if m.kind == '{' && !m.json {
			m.walk(path+m.name+format.PathEnd, visit)
		} else if m.kind != 0 {
			visit(u, m, path+m.name+format.PathEnd)
		}
	}
}

// separate keeps the objects whose columns would have the names of others, as in
// {"a.b": 1, "a": {"b": 2}}.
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
