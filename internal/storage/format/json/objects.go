package json

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Decoder decodes JSON objects into the columns of a format.Rows. Nested objects are flattened into dotted column
// names. Null members are omitted.
type Decoder struct {
	rows *format.Rows
	root member
	scanner
	mode       format.Mode
	nested     *atomic.Bool    // mode.Nested, or nil after the flag has been set
	inferrer   *schemaInferrer // if not nil, values go to schema inference instead of to rows
	warn       func(string)
	line       int  // the line of the file on which the current text starts, or 0 if unknown
	numObjects int  // the number of objects read so far
	numMembers int  // the number of members created so far
	rowNumbers int  // the number of array items in the current text, if that text is long
	isPartial  bool // whether other Decoders handle the file's earlier rows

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
	name               string
	column             string
	path               string      // the keys from the root to this member, each followed by format.PathEnd
	key                int         // the previous result of format.Rows.AddKey for this member
	lastObject         int         // the serial number of the last object that contained this key, to detect duplicates
	numbers            numberKinds // the kinds of numbers seen so far
	sawEmptyObject     bool        // whether any value was an empty object
	isJSON, isUnsigned bool        // whether values are stored as JSON text, or as uint64
	isAncestorOnly     bool        // whether only nested members were requested, not this member itself
	keepsNulls         bool        // whether a null value creates a column
	lastWasLeaf        bool        // whether the most recent value was not an object
	keepsObjects       bool        // whether objects are stored as JSON text instead of being flattened
	note               string      // a warning to attach to the column, from format.Plan.Notes
	members            []*member
	byName             map[string]int
	next               int // the index in members of the key that is expected next
}

// reset clears the state that m and its descendants have recorded about earlier values. It keeps the tree of keys.
func (m *member) reset() {
	m.numbers = 0
	m.sawEmptyObject = false
	m.lastWasLeaf = false
	for _, child := range m.members {
		child.reset()
	}
}

// memberColumnName returns the dotted column name for the key name inside the object whose column name is parent.
// parent is "" at the top level.
func memberColumnName(parent, name string) string {
	if parent == "" {
		return cmp.Or(name, "Unnamed")
	}
	return parent + "." + name
}

// maxDepth is the maximum nesting depth of objects and arrays.
const maxDepth = 1000

// NewDecoder returns a Decoder that writes to rows, and reports warnings through ctx.
func NewDecoder(notes note.Sink, mode format.Mode, rows *format.Rows) *Decoder {
	o := &Decoder{rows: rows, root: member{byName: map[string]int{}}, mode: mode, nested: mode.Nested}
	o.inferrer, _ = mode.SchemaInference.(*schemaInferrer)
	o.lenient = mode.Plan != nil
	o.warn = func(message string) { notes.Warn(o.rows.File() + ": " + message) }
	o.warnEmpty = func(column string) {
		// With the key in the first clause, the warnings for all keys count as similar, and only a few are shown.
		notes.Warnf("%s, key %q: an empty object ({}) has no columns, so batches treat the key as absent; "+
			"if the difference matters, store the object as a JSON string", o.rows.File(), column)
	}
	return o
}

// decodeRow sets the columns of the current row from text, which must contain exactly one JSON object.
func (o *Decoder) decodeRow(text []byte) error {
	o.text, o.pos, o.rowNumbers = text, 0, 0
	if o.peek() != '{' {
		return o.syntaxError("an object")
	}
	if o.inferrer != nil {
		return o.inferrer.add(o, "")
	}
	if err := o.decodeObject(&o.root, 0); err != nil {
		return err
	}
	return o.expectEnd()
}

// SetMember decodes the JSON value text into the named column of the current row. An object is flattened into one
// column per member.
func (o *Decoder) SetMember(column string, text []byte) error {
	o.text, o.pos, o.rowNumbers = text, 0, 0
	if o.inferrer != nil {
		return o.inferrer.add(o, column)
	}
	m, err := o.findOrAddMember(&o.root, []byte(column))
	if m == nil {
		return err
	}
	m.key = o.rows.AddKey(format.Key{Name: m.column}, m.key)
	if err := o.decodeValue(m, 0); err != nil {
		return err
	}
	return o.expectEnd()
}

func (o *Decoder) decodeObject(m *member, depth int) error {
	if depth > maxDepth {
		return errTooDeep
	}
	o.numObjects++
	visit, empty := o.numObjects, true
	m.next = 0
	err := o.forEachEntry('}', func() error {
		empty = false
		name, err := o.readKey()
		if err != nil {
			return err
		}
		child, err := o.findOrAddMember(m, name)
		switch {
		case err != nil:
			return err
		case child == nil:
			o.pendingWarning = ""
			return o.skipValue()
		case child.lastObject == visit && o.mode.Plan != nil:
			o.pendingWarning = "duplicate key in a JSON object; using the last value"
			o.unset(child)
		case child.lastObject == visit:
			return format.Mark(fmt.Errorf("the row has two values for column %q", child.column), format.ErrIrregular)
		}
		child.lastObject = visit
		child.key = o.rows.AddKey(format.Key{Name: child.column, Parent: m.column}, child.key)
		return o.decodeValue(child, depth+1)
	})
	m.sawEmptyObject = m.sawEmptyObject || empty
	return err
}

// unset removes the values of m and its descendants from the current row.
func (o *Decoder) unset(m *member) {
	if b := o.rows.Lookup(m.column); b != nil && b.Rows > o.rows.Len() {
		b.Truncate(o.rows.Len())
	}
	for _, child := range m.members {
		o.unset(child)
	}
}

// findOrAddMember returns the child of m with the given key, and creates it if necessary. It returns nil if the
// decoding plan excludes that key.
func (o *Decoder) findOrAddMember(m *member, name []byte) (*member, error) {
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

func (o *Decoder) newMember(parent *member, name string) (*member, error) {
	m := &member{name: name, column: memberColumnName(parent.column, name), path: parent.path + name + format.PathEnd, byName: map[string]int{}}
	m.keepsObjects = parent == &o.root && o.mode.Whole.Keeps(m.column)
	m.keepsNulls = m.keepsObjects
	m.isJSON = o.mode.StaysJSON != nil && o.mode.StaysJSON(m.column)
	o.numMembers++
	switch p := o.mode.Plan; {
	case p != nil:
		named, wanted := p.Only[m.column]
		if p.Only != nil && !wanted {
			return nil, nil
		}
		m.isJSON = m.isJSON || p.JSON[m.path]
		m.isUnsigned = p.Unsigned[m.path]
		m.isAncestorOnly = wanted && !named
		m.note = p.Notes[m.path]
		m.keepsNulls = m.keepsNulls || named || p.Nulls
	case name == "" && parent == &o.root:
		return nil, format.Mark(errors.New("the JSON object has an empty key; use a non-empty column name"), format.ErrIrregular)
	case o.numMembers > maxColumns || o.numMembers > manyColumns && o.rows.Len() > 0:
		return nil, errIrregularRow
	}
	return m, nil
}

// maxColumns limits the number of columns.
const maxColumns = 10_000

var errTooManyKeys = tooManyKeysError(fmt.Sprintf("more than %d different keys, which exceeds the column limit", maxColumns))

// decodeValue consumes the next JSON value, and stores it in m's column, or in nested columns if it is an object that
// gets flattened.
func (o *Decoder) decodeValue(m *member, depth int) (err error) {
	c := o.peek()
	if (c == '{' || c == 'n') && o.nested != nil {
		o.nested.Store(true)
		o.nested = nil
	}
	switch {
	case m.isAncestorOnly && c != '{':
		return o.skipValue()
	case c == 'n':
		if err = o.expectLiteral("null"); err == nil && m.keepsNulls {
			err = o.setColumn(m, nil)
		}
	case m.isJSON || m.keepsObjects && c == '{':
		err = o.decodeAsJSON(m, depth)
	case m.lastWasLeaf && c == '{' && o.hasColumn(m) || c != '{' && slices.ContainsFunc(m.members, o.hasColumn):
		return format.Mark(fmt.Errorf("column %q contains objects in some rows, but non-object values in others; "+
			"convert the data to a single type", m.column), format.ErrIrregular)
	case c == '{':
		m.lastWasLeaf = false
		err = o.flatten(m, depth)
	case m.sawEmptyObject && o.mode.Plan == nil:
		return errIrregularRow
	default:
		m.lastWasLeaf = true
		err = o.decodeLeaf(m, c, depth)
	}
	if o.pendingWarning != "" {
		o.warn(fmt.Sprintf("column %q: %s", m.column, o.pendingWarning))
		o.pendingWarning = ""
	}
	return err
}

// flatten decodes the next JSON object into one column per key. It warns the first time that m's value is an empty
// object.
func (o *Decoder) flatten(m *member, depth int) error {
	wasEmpty := m.sawEmptyObject
	if err := o.decodeObject(m, depth); err != nil {
		return err
	}
	if isFirst := m.sawEmptyObject && !wasEmpty; isFirst && o.wanted.Has(m.column) {
		o.warnEmpty(m.column)
	}
	return nil
}

// decodeLeaf consumes a JSON string, boolean, array or number, and stores it in m's column. c is the first byte of
// the value.
func (o *Decoder) decodeLeaf(m *member, c byte, depth int) error {
	o.numbers, o.unsigned = 0, m.isUnsigned
	switch c {
	case '"':
		text, err := o.readString()
		if err != nil {
			return err
		}
		return o.setColumn(m, format.Text(text))
	case 't', 'f':
		if err := o.expectLiteral(strconv.FormatBool(c == 't')); err != nil {
			return err
		}
		return o.setColumn(m, c == 't')
	case '[':
		if err := o.prepareForArray(); err != nil {
			return err
		}
		begin := o.pos
		list, ok := o.readNumericArray()
		if !ok {
			o.pos = begin
			return o.decodeNonNumericArray(m, depth)
		} else if o.recordNumberKinds(m) {
			return errIrregularRow
		} else if m.isUnsigned {
			list.Type = batch.Uint64
		}
		return o.setNested(m, list)
	}
	i, f, whole, err := o.readNumber()
	switch {
	case err != nil:
		return err
	case o.recordNumberKinds(m):
		return errIrregularRow
	case m.isUnsigned:
		return o.setColumn(m, batch.Values("", []uint64{uint64(i)}))
	case whole:
		return o.setColumn(m, i)
	}
	return o.setColumn(m, f)
}

// recordNumberKinds adds the kinds of the numbers just parsed to m. It reports whether schema inference must run
// first, because the default column types might not represent those numbers exactly.
func (o *Decoder) recordNumberKinds(m *member) bool {
	m.numbers |= o.numbers
	return o.mode.Plan == nil && (m.numbers&aboveInt64 != 0 || m.numbers.hasNoExactType())
}

// setColumn stores value in m's column of the current row. It marks a row error as format.ErrIrregular, since schema
// inference may resolve it.
func (o *Decoder) setColumn(m *member, value any) error {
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
func (o *Decoder) decodeAsJSON(m *member, depth int) (err error) {
	if o.scratch, err = o.appendCompact(o.scratch[:0], depth); err != nil {
		return err
	}
	return o.setNested(m, format.JSON(o.scratch))
}

// setNested stores value, which is a numeric array or JSON text, in m's column of the current row.
func (o *Decoder) setNested(m *member, value any) error {
	err := o.setColumn(m, value)
	if m.note != "" {
		o.rows.Lookup(m.column).Note = m.note
	}
	if m.keepsObjects {
		o.rows.Lookup(m.column).Exact = true
	}
	if err != nil {
		return err
	}
	if o.mode.Plan == nil && m.numbers&nonFinite != 0 && o.rows.Lookup(m.column).Kind == ipcfile.JSON {
		return errIrregularRow // NaN and infinity were lost when the numeric arrays were converted to JSON
	}
	return nil
}

// hasColumn reports whether o.rows contains a column for m or for any of its descendants. Values in skipped rows do
// not count.
func (o *Decoder) hasColumn(m *member) bool {
	return o.rows.Lookup(m.column) != nil || slices.ContainsFunc(m.members, o.hasColumn)
}
