package json

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Decoder decodes JSON objects into the columns of a format.Rows. Nested objects are flattened into dotted column
// names. Null members are omitted.
type Objects struct {
	rows *format.Rows
	root member
	scanner
	mode   format.Mode
	nested *atomic.Bool // mode.Nested, or nil after the flag has been set
	survey *survey      // if not nil, values go to schema inference instead of to rows
	warn   func(string)
	line   int  // the line of the file on which the current text starts, or 0 if unknown
	visits int  // the number of objects read so far
	names  int  // the number of members created so far
	apart  bool // whether other Decoders handle the file's earlier rows

	wanted    format.Wanted       // the columns for which an empty object causes a warning
	warnEmpty func(column string) // emits the warning about an empty object

	// Scratch buffers, reused for each value.
	scratch []byte
	ints    []int64
	floats  []float64
	shape   []int
}

// member holds the decoding state for one key of a JSON object. Members form a tree that mirrors the nesting of the
// objects. Lookups are fastest when all rows have the same keys in the same order.
type member struct {
	name           string
	column         string
	path           string      // the keys from the root to this member, each followed by format.PathEnd
	key            int         // the previous result of format.Rows.AddKey for this member
	visit          int         // the serial number of the last object that contained this key, to detect duplicates
	numbers        numberKinds // the kinds of numbers seen so far
	empty          bool        // whether any value was an empty object
	json, unsigned bool        // whether values are stored as JSON text, or as uint64
	around         bool        // whether only nested members were requested, not this member itself
	null           bool        // whether a null value creates a column
	value          bool        // whether the most recent value was not an object
	whole          bool        // whether objects are stored as JSON text instead of being flattened
	note           string      // a warning to attach to the column, from format.Plan.Notes
	members        []*member
	byName         map[string]int
	next           int // the index in members of the key that is expected next
}

// reset clears the state that m and its descendants have recorded about earlier values. It keeps the tree of keys.
func (m *member) forget() {
	m.numbers = 0
	m.empty = false
	m.value = false
	for _, child := range m.members {
		child.forget()
	}
}

// memberColumnName returns the dotted column name for the key name inside the object whose column name is parent.
// parent is "" at the top level.
func memberColumn(object, name string) string {
	if object == "" {
		return cmp.Or(name, "Unnamed")
	}
	return object + "." + name
}

// maxDepth is the maximum nesting depth of objects and arrays.
const maxDepth = 1000

// NewDecoder returns a Decoder that writes to rows, and reports warnings through ctx.
func NewObjects(ctx context.Context, mode format.Mode, rows *format.Rows) *Objects {
	o := &Objects{rows: rows, root: member{byName: map[string]int{}}, mode: mode, nested: mode.Nested}
	o.survey, _ = mode.Survey.(*survey)
	o.lenient = mode.Plan != nil
	o.warn = func(message string) { format.Warn(ctx, o.rows.File()+": "+message) }
	o.warnEmpty = func(column string) {
		// With the key in the first clause, the warnings for all keys count as similar, and only a few are shown.
		format.Warn(ctx, fmt.Sprintf("%s, key %q: an empty object ({}) has no columns, so batches treat the key as absent; "+
			"if the difference matters, store the object as a JSON string", o.rows.File(), column))
	}
	return o
}

// decodeRow sets the columns of the current row from text, which must contain exactly one JSON object.
func (o *Objects) set(text []byte) error {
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

// SetMember decodes the JSON value text into the named column of the current row. An object is flattened into one
// column per member.
func (o *Objects) SetMember(column string, text []byte) error {
	o.text, o.at = text, 0
	if o.survey != nil {
		return o.survey.add(o, column)
	}
	m, err := o.member(&o.root, []byte(column))
	if m == nil {
		return err
	}
	m.key = o.rows.AddKey(format.Key{Name: m.column}, m.key)
	if err := o.value(m, 0); err != nil {
		return err
	}
	return o.end()
}

func (o *Objects) object(m *member, depth int) error {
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
			return o.skipValue()
		case child.visit == visit && o.mode.Plan != nil:
			o.changed = "duplicate key in a JSON object; using the last value"
			o.unset(child)
		case child.visit == visit:
			return format.Mark(fmt.Errorf("the row has two values for column %q", child.column), format.ErrIrregular)
		}
		child.visit = visit
		child.key = o.rows.AddKey(format.Key{Name: child.column, Parent: m.column}, child.key)
		return o.value(child, depth+1)
	})
	m.empty = m.empty || empty
	return err
}

// unset removes the values of m and its descendants from the current row.
func (o *Objects) unset(m *member) {
	if b := o.rows.Lookup(m.column); b != nil && b.Rows > o.rows.Len() {
		b.Truncate(o.rows.Len())
	}
	for _, child := range m.members {
		o.unset(child)
	}
}

// findOrAddMember returns the child of m with the given key, and creates it if necessary. It returns nil if the
// decoding plan excludes that key.
func (o *Objects) member(m *member, name []byte) (*member, error) {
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

func (o *Objects) newMember(parent *member, name string) (*member, error) {
	m := &member{name: name, column: memberColumn(parent.column, name), path: parent.path + name + format.PathEnd, byName: map[string]int{}}
	m.whole = parent == &o.root && o.mode.Whole.Keeps(m.column)
	m.null = m.whole
	m.json = o.mode.StaysJSON != nil && o.mode.StaysJSON(m.column)
	o.names++
	switch p := o.mode.Plan; {
	case p != nil:
		named, wanted := p.Only[m.column]
		if p.Only != nil && !wanted {
			return nil, nil
		}
		m.json = m.json || p.JSON[m.path]
		m.unsigned = p.Unsigned[m.path]
		m.around = wanted && !named
		m.note = p.Notes[m.path]
		m.null = m.null || named || p.Nulls
	case name == "" && parent == &o.root:
		return nil, format.Mark(errors.New("the JSON object has an empty key; use a non-empty column name"), format.ErrIrregular)
	case o.names > maxNames || o.names > manyColumns && o.rows.Len() > 0:
		return nil, errPlan
	}
	return m, nil
}

// maxNames limits the number of columns.
const maxNames = 10_000

var errNames = tooManyNames(fmt.Sprintf("more than %d different keys, which exceeds the column limit", maxNames))

// decodeValue consumes the next JSON value, and stores it in m's column, or in nested columns if it is an object that
// gets flattened.
func (o *Objects) value(m *member, depth int) (err error) {
	c := o.peek()
	if (c == '{' || c == 'n') && o.nested != nil {
		o.nested.Store(true)
		o.nested = nil
	}
	switch {
	case m.around && c != '{':
		return o.skipValue()
	case c == 'n':
		if err = o.word("null"); err == nil && m.null {
			err = o.put(m, nil)
		}
	case m.json || m.whole && c == '{':
		err = o.asJSON(m, depth)
	case m.value && c == '{' && o.has(m) || c != '{' && slices.ContainsFunc(m.members, o.has):
		return format.Mark(fmt.Errorf("column %q contains objects in some rows, but non-object values in others; "+
			"convert the data to a single type", m.column), format.ErrIrregular)
	case c == '{':
		m.value = false
		err = o.flatten(m, depth)
	case m.empty && o.mode.Plan == nil:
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

// flatten decodes the next JSON object into one column per key. It warns the first time that m's value is an empty
// object.
func (o *Objects) flatten(m *member, depth int) error {
	wasEmpty := m.empty
	if err := o.object(m, depth); err != nil {
		return err
	}
	if isFirst := m.empty && !wasEmpty; isFirst && o.wanted.Has(m.column) {
		o.warnEmpty(m.column)
	}
	return nil
}

// decodeLeaf consumes a JSON string, boolean, array or number, and stores it in m's column. c is the first byte of
// the value.
func (o *Objects) plain(m *member, c byte, depth int) error {
	o.numbers, o.unsigned = 0, m.unsigned
	switch c {
	case '"':
		text, err := o.string()
		if err != nil {
			return err
		}
		return o.put(m, format.Text(text))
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

// recordNumberKinds adds the kinds of the numbers just parsed to m. It reports whether schema inference must run
// first, because the default column types might not represent those numbers exactly.
func (o *Objects) wouldRound(m *member) bool {
	m.numbers |= o.numbers
	return o.mode.Plan == nil && (m.numbers&aboveInt64 != 0 || m.numbers.fitNoType())
}

// setColumn stores value in m's column of the current row. It marks a row error as format.ErrIrregular, since schema
// inference may resolve it.
func (o *Objects) put(m *member, value any) error {
	err := o.rows.Set(m.column, value)
	if err == nil {
		return nil
	}
	if row, ok := errors.AsType[*format.RowError](err); ok {
		row.Err = format.Mark(row.Err, format.ErrIrregular)
	}
	return err
}

// decodeAsJSON consumes the next value, and stores it in m's column as compact JSON text.
func (o *Objects) asJSON(m *member, depth int) (err error) {
	if o.scratch, err = o.compact(o.scratch[:0], depth); err != nil {
		return err
	}
	return o.setNested(m, format.JSON(o.scratch))
}

// setNested stores value, which is a numeric array or JSON text, in m's column of the current row.
func (o *Objects) setNested(m *member, value any) error {
	err := o.put(m, value)
	if m.note != "" {
		o.rows.Lookup(m.column).Note = m.note
	}
	if m.whole {
		o.rows.Lookup(m.column).Exact = true
	}
	if err != nil {
		return err
	}
	if o.mode.Plan == nil && m.numbers&nonFinite != 0 && o.rows.Lookup(m.column).Kind == ipcfile.JSON {
		return errPlan // NaN and infinity were lost when the numeric arrays were converted to JSON
	}
	return nil
}

// hasColumn reports whether o.rows contains a column for m or for any of its descendants. Values in skipped rows do
// not count.
func (o *Objects) has(m *member) bool {
	return o.rows.Lookup(m.column) != nil || slices.ContainsFunc(m.members, o.has)
}
