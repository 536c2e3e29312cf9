package format

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// objects sets the columns of rows from JSON objects. Names of members in nested
// objects have dots. Members that are null are left out.
type objects struct {
	rows *Rows
	root member
	scanner
	whole  ipcfile.Whole
	nested *atomic.Bool // see WatchNested; nil once it is set
	plan   *Plan        // or nil
	survey *survey      // if it isn't nil, it gets the values instead of rows
	warn   func(string)
	line   int  // of the start of the text in its file, or 0
	visits int  // the number of objects that were read
	names  int  // the number of members
	apart  bool // whether other objects read the rows before these
	// These are used again for each value.
	scratch []byte
	ints    []int64
	floats  []float64
	shape   []int
}

// member is a name in an object. Objects usually have the same names in the same order.
type member struct {
	name           string
	column         string
	path           string      // the names from the root to here, each followed by pathEnd
	visit          int         // the last object that had it: see objects.visits
	numbers        numberKinds // that it has had
	empty          bool        // whether it has been an empty object
	json, unsigned bool        // see Plan
	around         bool        // whether only members in it are read
	null           bool        // whether a null makes a column
	value          bool        // whether the last value wasn't an object
	whole          bool        // whether an object stays JSON
	note           string      // see Plan.Notes
	members        []*member
	byName         map[string]int
	next           int // the member after the last one
}

// forget forgets the values that a member and those in it have had.
func (m *member) forget() {
	m.numbers, m.empty, m.value = 0, false, false
	for _, child := range m.members {
		child.forget()
	}
}

const pathEnd = "\x00"

// memberColumn returns the column for a member of an object. The column of a row is "".
func memberColumn(object, name string) string {
	if object == "" {
		return cmp.Or(name, "Unnamed")
	}
	return object + "." + name
}

// maxDepth is the number of objects and lists that may lie in each other.
const maxDepth = 1000

func newObjects(rows *Rows) *objects {
	return &objects{rows: rows, root: member{byName: map[string]int{}}}
}

// in applies KeepingWhole and WithPlan, and returns o.
func (o *objects) in(ctx context.Context) *objects {
	o.whole = wholeIn(ctx)
	o.nested, _ = ctx.Value(nestedKey{}).(*atomic.Bool)
	o.plan, _ = ctx.Value(planKey{}).(*Plan)
	o.survey, _ = ctx.Value(surveyKey{}).(*survey)
	o.lenient = o.plan != nil
	o.warn = func(message string) { Warn(ctx, o.rows.file+": "+message) }
	return o
}

// set sets the columns from an object. Nothing may follow it.
func (o *objects) set(text []byte) error {
	o.text, o.at = text, 0
	if o.peek() != '{' {
		return o.unexpected("an object")
	}
	if o.survey != nil {
		return o.survey.add(o, "")
	}
	if err := o.object(&o.root, 0); err != nil {
		return err
	}
	return o.end()
}

// setMember sets a column to a value. If it is an object, its members are the columns.
func (o *objects) setMember(column string, text []byte) error {
	o.text, o.at = text, 0
	if o.survey != nil {
		return o.survey.add(o, column)
	}
	m, err := o.member(&o.root, []byte(column))
	if m == nil {
		return err
	}
	if err := o.value(m, 0); err != nil {
		return err
	}
	return o.end()
}

func (o *objects) object(m *member, depth int) error {
	if depth > maxDepth {
		return errDeep
	}
	o.visits++
	visit, empty := o.visits, true
	m.next = 0
	err := o.each('}', func() error {
		empty = false
		name, err := o.key()
		if err != nil {
			return err
		}
		child, err := o.member(m, name)
		switch {
		case err != nil:
			return err
		case child == nil:
			o.changed = ""
			return o.pass()
		case child.visit == visit && o.plan != nil:
			o.changed = "an object has this key twice: the last value is read"
			o.unset(child)
		case child.visit == visit:
			return mark(fmt.Errorf("it has two values for column %q", child.column), ErrIrregular)
		}
		child.visit = visit
		return o.value(child, depth+1)
	})
	m.empty = m.empty || empty
	return err
}

// unset removes the values of a member from the current row.
func (o *objects) unset(m *member) {
	if b := o.rows.byName[m.column]; b != nil && b.Rows > o.rows.rows {
		b.cut(o.rows.rows)
	}
	for _, child := range m.members {
		o.unset(child)
	}
}

// member returns the member of m with a name, or nil if the plan leaves it out.
func (o *objects) member(m *member, name []byte) (*member, error) {
	if m.next < len(m.members) && m.members[m.next].name == string(name) {
		m.next++
		return m.members[m.next-1], nil
	}
	i, ok := m.byName[string(name)]
	if !ok {
		c, err := o.newMember(m, string(name))
		if c == nil {
			return nil, err
		}
		i, m.members = len(m.members), append(m.members, c)
		m.byName[c.name] = i
	}
	m.next = i + 1
	return m.members[i], nil
}

func (o *objects) newMember(parent *member, name string) (*member, error) {
	m := &member{name: name, column: memberColumn(parent.column, name), path: parent.path + name + pathEnd, byName: map[string]int{}}
	m.whole = parent == &o.root && o.whole.Keeps(m.column)
	m.null = m.whole
	o.names++
	switch p := o.plan; {
	case p != nil:
		named, wanted := p.Only[m.column]
		if p.Only != nil && !wanted {
			return nil, nil
		}
		m.json, m.unsigned, m.around = p.JSON[m.path], p.Unsigned[m.path], wanted && !named
		m.note = p.Notes[m.path]
		m.null = m.null || named || p.Nulls
	case name == "" && parent == &o.root:
		return nil, mark(errors.New("a value has no name: give it one"), ErrIrregular)
	case o.names > maxNames || o.names > manyColumns && o.rows.rows > 0:
		return nil, errPlan
	}
	return m, nil
}

// maxNames limits the number of columns.
const maxNames = 10_000

var errNames = tooManyNames(fmt.Sprintf("more than %d different keys, which is the limit for columns", maxNames))

// value reads the value of a member.
func (o *objects) value(m *member, depth int) (err error) {
	c := o.peek()
	if (c == '{' || c == 'n') && o.nested != nil {
		o.nested.Store(true)
		o.nested = nil
	}
	switch {
	case m.around && c != '{':
		return o.pass()
	case c == 'n':
		if err = o.word("null"); err == nil && m.null {
			err = o.put(m, nil)
		}
	case m.json || m.whole && c == '{':
		err = o.asJSON(m, depth)
	case m.value && c == '{' && o.has(m) || c != '{' && slices.ContainsFunc(m.members, o.has):
		return mark(fmt.Errorf("column %q has an object in some rows and another value in others: convert one of them", m.column), ErrIrregular)
	case c == '{':
		m.value = false
		err = o.object(m, depth)
	case m.empty && o.plan == nil:
		return errPlan
	default:
		m.value = true
		err = o.plain(m, c, depth)
	}
	if o.changed != "" {
		o.warn(fmt.Sprintf("column %q: %s", m.column, o.changed))
		o.changed = ""
	}
	return err
}

// plain reads a value that is no object. It begins with c.
func (o *objects) plain(m *member, c byte, depth int) error {
	o.numbers, o.unsigned = 0, m.unsigned
	switch c {
	case '"':
		text, err := o.string()
		if err != nil {
			return err
		}
		return o.put(m, Text(text))
	case 't', 'f':
		if err := o.word(strconv.FormatBool(c == 't')); err != nil {
			return err
		}
		return o.put(m, c == 't')
	case '[':
		begin := o.at
		list, ok := o.list()
		if !ok {
			o.at = begin
			return o.otherList(m, depth)
		} else if o.wouldRound(m) {
			return errPlan
		} else if m.unsigned {
			list.Type = batch.Uint64
		}
		return o.setNested(m, list)
	}
	i, f, whole, err := o.number()
	switch {
	case err != nil:
		return err
	case o.wouldRound(m):
		return errPlan
	case m.unsigned:
		return o.put(m, batch.Values("", []uint64{uint64(i)}))
	case whole:
		return o.put(m, i)
	}
	return o.put(m, f)
}

// wouldRound adds the numbers that were just read to m, and reports whether they need a plan.
func (o *objects) wouldRound(m *member) bool {
	m.numbers |= o.numbers
	return o.plan == nil && (m.numbers&aboveInt64 != 0 || m.numbers.fitNoType())
}

// put sets the column of a member.
func (o *objects) put(m *member, value any) error {
	err := o.rows.Set(m.column, value)
	if err == nil {
		return nil
	}
	if row, ok := errors.AsType[*RowError](err); ok {
		row.Err = mark(row.Err, ErrIrregular)
	}
	return err
}

// asJSON sets the column of a member to the text of its value.
func (o *objects) asJSON(m *member, depth int) (err error) {
	if o.scratch, err = o.compact(o.scratch[:0], depth); err != nil {
		return err
	}
	return o.setNested(m, JSON(o.scratch))
}

// setNested sets the column of a member to a list or to JSON.
func (o *objects) setNested(m *member, value any) error {
	err := o.put(m, value)
	if m.note != "" {
		o.rows.byName[m.column].Note = m.note
	}
	if m.whole {
		o.rows.byName[m.column].exact = true
	}
	if err == nil && o.plan == nil && m.numbers&nonFinite != 0 && o.rows.byName[m.column].Kind == ipcfile.JSON {
		return errPlan // lists that became JSON have lost these numbers
	}
	return err
}

// has reports whether a row has a value for a member or those in it. Rows that were skipped
// don't count.
func (o *objects) has(m *member) bool {
	return o.rows.byName[m.column] != nil || slices.ContainsFunc(m.members, o.has)
}
