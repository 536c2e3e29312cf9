package format

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// objects sets the columns of rows from JSON objects. Names of members in nested
// objects have dots. Members that are null are left out.
type objects struct {
	rows *Rows
	root member
	scanner
	whole ipcfile.Whole
	names int  // the number of members
	apart bool // whether other objects read the rows before these
	// These are used again for each value.
	scratch []byte
	ints    []int64
	floats  []float64
	shape   []int
}

// member is a name in an object. Objects usually have the same names in the same order.
type member struct {
	raw     string // the name as it was written
	column  string
	value   bool // whether the last value wasn't an object
	whole   bool // whether an object stays JSON, and a null makes a column
	members []*member
	byName  map[string]int
	next    int // the member after the last one
}

// maxDepth is the number of objects and lists that may lie in each other.
const maxDepth = 1000

func newObjects(rows *Rows) *objects {
	return &objects{rows: rows, root: member{byName: map[string]int{}}}
}

// in applies KeepingWhole, and returns o.
func (o *objects) in(ctx context.Context) *objects {
	o.whole = wholeIn(ctx)
	return o
}

// set sets the columns from an object. Nothing may follow it.
func (o *objects) set(text []byte) error {
	o.text, o.at = text, 0
	if o.peek() != '{' {
		return o.unexpected("an object")
	}
	if err := o.object(&o.root, 0); err != nil {
		return err
	}
	return o.end()
}

// setMember sets a column to a value. If it is an object, its members are the columns.
func (o *objects) setMember(column string, text []byte) error {
	o.text, o.at = text, 0
	m, err := o.member(&o.root, []byte(column))
	if err != nil {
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
	m.next = 0
	return o.each('}', func() error {
		name, err := o.name()
		if err != nil {
			return err
		}
		child, err := o.member(m, name)
		if err != nil {
			return err
		}
		return o.value(child, depth+1)
	})
}

// name reads the name of a member and the colon, and returns the name as it is written.
func (o *objects) name() ([]byte, error) {
	if o.peek() != '"' {
		return nil, o.unexpected("a name")
	}
	begin := o.at + 1
	if _, err := o.string(); err != nil {
		return nil, err
	}
	name := o.text[begin : o.at-1]
	if o.peek() != ':' {
		return nil, o.unexpected("a colon")
	}
	o.at++
	return name, nil
}

// member returns the member of m with a name.
func (o *objects) member(m *member, raw []byte) (*member, error) {
	if m.next < len(m.members) && m.members[m.next].raw == string(raw) {
		m.next++
		return m.members[m.next-1], nil
	}
	i, ok := m.byName[string(raw)]
	if !ok {
		name, err := unescape(raw)
		if err != nil {
			return nil, err
		}
		if len(name) == 0 && m == &o.root {
			return nil, errors.New("a value has no name: give it one")
		}
		if o.names++; o.names > maxNames {
			return nil, fmt.Errorf("the objects have more than %d names: if they are data, store them as text in a list", maxNames)
		}
		c := &member{raw: string(raw), column: string(name), byName: map[string]int{}}
		if m != &o.root {
			c.column = m.column + "." + c.column
		} else {
			c.whole = o.whole.Keeps(c.column)
		}
		i, m.members = len(m.members), append(m.members, c)
		m.byName[c.raw] = i
	}
	m.next = i + 1
	return m.members[i], nil
}

// maxNames limits the number of columns.
const maxNames = 10_000

// value reads the value of a member.
func (o *objects) value(m *member, depth int) (err error) {
	c := o.peek()
	if c == 'n' {
		if err := o.word("null"); err != nil || !m.whole {
			return err
		}
		return o.rows.Set(m.column, nil)
	}
	if m.whole && c == '{' {
		return o.asJSON(m, depth)
	}
	if m.value && c == '{' && o.has(m) || c != '{' && slices.ContainsFunc(m.members, o.has) {
		return fmt.Errorf("column %q has an object in some rows and another value in others: convert one of them", m.column)
	}
	m.value = c != '{'
	switch c {
	case '{':
		return o.object(m, depth)
	case '"':
		text, err := o.string()
		if err != nil {
			return err
		}
		return o.rows.Set(m.column, Text(text))
	case 't', 'f':
		if err := o.word(strconv.FormatBool(c == 't')); err != nil {
			return err
		}
		return o.rows.Set(m.column, c == 't')
	case '[':
		begin := o.at
		if list, ok := o.list(); ok {
			return o.setNested(m, list)
		}
		o.at = begin
		return o.asJSON(m, depth)
	}
	i, f, whole, err := o.number()
	if err != nil {
		return err
	} else if whole {
		return o.rows.Set(m.column, i)
	}
	return o.rows.Set(m.column, f)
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
	err := o.rows.Set(m.column, value)
	if m.whole {
		o.rows.byName[m.column].exact = true
	}
	return err
}

// has reports whether a row has a value for a member or those in it. Rows that were skipped
// don't count.
func (o *objects) has(m *member) bool {
	return o.rows.byName[m.column] != nil || slices.ContainsFunc(m.members, o.has)
}

// list reads a list of numbers, or of lists of them that have the same length. It
// returns false if there is anything else. The column is valid until the next list.
func (o *objects) list() (c batch.Column, ok bool) {
	o.ints, o.floats, o.shape = o.ints[:0], o.floats[:0], o.shape[:0]
	if !o.items(0) || len(o.shape) > 1 && len(o.ints)+len(o.floats) == 0 {
		return c, false
	}
	if c = batch.Values("", o.ints); len(o.floats) > 0 {
		c = batch.Values("", o.floats)
	}
	if o.shape[0] > 0 {
		o.shape[0] = -1
	}
	c.Rows, c.Shape = 1, slices.Clone(o.shape)
	return c, true
}

// items reads a list that lies in depth others.
func (o *objects) items(depth int) bool {
	first := depth == len(o.shape)
	if first {
		if len(o.ints)+len(o.floats) > 0 || depth > 8 {
			return false
		}
		o.shape = append(o.shape, 0)
	}
	n := 0
	err := o.each(']', func() error {
		n++
		switch o.peek() {
		case '[':
			if !o.items(depth + 1) {
				return errNoNumber
			}
			return nil
		case '"', '{':
			return errNoNumber
		}
		i, f, whole, err := o.number()
		switch {
		case err != nil:
			return err
		case depth != len(o.shape)-1:
			return errNoNumber
		case whole && len(o.floats) == 0:
			o.ints = append(o.ints, i)
			return nil
		case whole:
			f = float64(i)
		case len(o.floats) == 0:
			for _, i := range o.ints {
				o.floats = append(o.floats, float64(i))
			}
		}
		o.floats = append(o.floats, f)
		return nil
	})
	if first {
		o.shape[depth] = n
	}
	return err == nil && (depth == 0 || o.shape[depth] == n)
}

var errNoNumber = errors.New("not a number")

// compact appends a value as JSON without white space.
func (o *objects) compact(to []byte, depth int) (_ []byte, err error) {
	if depth > maxDepth {
		return nil, errDeep
	}
	c := o.peek()
	begin := o.at
	switch c {
	case '{', '[':
		to = append(to, c)
		first := true
		err := o.each(c+2, func() (err error) { // in ASCII, the closing bracket is the opening one plus 2
			if !first {
				to = append(to, ',')
			}
			if first = false; c == '{' {
				name, err := o.name()
				if err != nil {
					return err
				}
				if to, err = quote(to, name); err != nil {
					return err
				}
				to = append(to, ':')
			}
			to, err = o.compact(to, depth+1)
			return err
		})
		return append(to, c+2), err
	case '"':
		if _, err := o.string(); err != nil {
			return nil, err
		}
		return quote(to, o.text[begin+1:o.at-1])
	case 't', 'f', 'n':
		err = o.word(map[byte]string{'t': "true", 'f': "false", 'n': "null"}[c])
	default:
		if _, f, _, err := o.number(); err != nil {
			return nil, err
		} else if !o.whole.All && (math.IsNaN(f) || math.IsInf(f, 0)) {
			return append(to, "null"...), nil
		}
	}
	return append(to, o.text[begin:o.at]...), err
}
