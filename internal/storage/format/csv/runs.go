package csv

import (
	"bytes"
	"math"
	"sync"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/csvscan"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
)

// runDecoder is the fast path of decoder. It decodes a run of consecutive rows one column at a time. It stops before
// any row that would establish a column's type, or cause a warning or an error, and leaves that row to
// decoder.decodeRow.
type runDecoder struct {
	*decoder
	grid
	scanner csvscan.Scanner
	nulls   []int // the indices of the null rows in the current column
}

var runDecoderPool = sync.Pool{New: func() any { return new(runDecoder) }}

const (
	runBytes = 24 << 10 // the target size of a run, which fits in the L1 cache
	runRows  = 16       // the minimum rows to attempt, to amortize the per-column overhead
)

// decodeRun decodes up to maxRows rows of p, starting at index first. It returns the number of rows decoded.
func (r *runDecoder) decodeRun(p *text.Segment, first, maxRows int) int {
	if r.rows.Len() == 0 || !r.split.supportsFastScan() { // the first row creates the columns, so it takes the slow path
		return 0
	}
	begin, s := p.Ends[first-1], &r.scanner
	if r.split.hasSeparatingTab(p.Text[begin:p.Ends[first+maxRows-1]]) {
		return 0
	}
	s.Separator = r.split.separator
	s.Fields = len(r.columns)
	s.Allowed = r.split.fastScanSyntax()
	s.Scan(p.Text[begin:], p.Ends[first+maxRows-1]-begin)
	n := len(s.Ends)
	if n == 0 {
		return 0
	}
	r.reset(s, r.split.dialect, p, begin)
	checked, valid := false, false
	for i := 0; i < len(r.columns) && n > 0; i++ {
		b := r.builders[i]
		r.nulls = r.nulls[:0]
		switch {
		case b == nil:
			n = r.countLeadingNulls(i, n) // Rows adds the nulls later
			continue
		case r.columns[i].typ == typeText:
			if !checked {
				checked, valid = true, utf8.Valid(r.content[:s.Ends[n-1]])
			}
			n = r.appendTexts(i, n, valid)
		default:
			n = r.appendNumbers(i, n)
		}
		b.Rows += n
		if b.Null != nil || len(r.nulls) > 0 {
			b.Null = append(b.Null, make([]bool, b.Rows-len(b.Null))...)
			for _, row := range r.nulls {
				b.Null[b.Rows-n+row] = true
			}
		}
	}
	r.rows.Advance(n)
	if n < len(s.Ends) {
		for _, b := range r.builders {
			if b != nil {
				b.Truncate(r.rows.Len())
			}
		}
	}
	return n
}

// countLeadingNulls returns the number of consecutive rows, up to n, that are definitely null at the start of the
// given column.
func (r *runDecoder) countLeadingNulls(column, n int) int {
	for row := range n {
		field, quoted := r.field(column, row)
		switch {
		case field == nil:
		case r.t.isUnnamed[column] || quoted && len(field) > 0:
			return row
		case r.columns[column].typ == typeText:
			if !r.isNullText(field) {
				return row
			}
		default:
			if t, _, _ := r.t.notation.parse(field); t != 0 {
				return row
			}
		}
	}
	return n
}

// appendTexts appends up to n text fields to the given column, and returns the number appended. If isValidUTF8 is
// set, the fields are not validated again.
func (r *runDecoder) appendTexts(column, n int, isValidUTF8 bool) (row int) {
	b, unnamed := r.builders[column], r.t.isUnnamed[column]
	data, offsets := b.Data, b.Offsets
	useFastPath := isValidUTF8 && r.t.notation.nulls == nil && !r.skipSpace && !r.trimTrailingSpace
	for ; row < n; row++ {
		if useFastPath {
			c := r.column(column, row)
			data, offsets = c.AppendStrings(data, offsets, n-row)
			row = len(offsets) - len(b.Offsets)
			if row == n {
				break
			}
		}
		field, quoted := r.field(column, row)
		if !isValidUTF8 && !utf8.Valid(field) {
			break
		}
		begin, rest := len(data), field
		for quoted {
			i := bytes.IndexByte(rest, '"')
			if i < 0 {
				break
			}
			data, rest = append(data, rest[:i+1]...), rest[i+2:]
		}
		data = append(data, rest...)
		if len(field) > 0 {
			field = data[begin:]
		}
		mayBeNull := len(field) == 0 || r.t.notation.nulls != nil
		isEmptyUnnamed := len(field) == 0 && unnamed
		if mayBeNull && (isEmptyUnnamed || r.isNullText(field)) {
			data, r.nulls = data[:begin], append(r.nulls, row)
		}
		offsets = append(offsets, int32(len(data)))
	}
	b.Data, b.Offsets = data, offsets
	return row
}

// appendNumbers appends up to n numeric or boolean fields to the given column, and returns the number appended.
func (r *runDecoder) appendNumbers(column, n int) (row int) {
	b, c := r.builders[column], &r.columns[column]
	fastType, mark := r.t.notation.fastPathType(c.typ, c.allowed)
	for ; row < n; row++ {
		if fastType == typeBool {
			field, _ := r.field(column, row)
			if value, ok := parseBool(field); ok {
				r.values[row] = value
				continue
			}
		}
		row += r.parseNumbersFast(column, row, n, fastType, mark)
		if row == n || !r.parseNumberSlow(column, row, fastType, mark) {
			break
		}
	}
	if c.typ != typeBool {
		b.Data = append(b.Data, batch.Values("", r.values[:row]).Data...)
		return row
	}
	for _, v := range r.values[:row] {
		b.Data = append(b.Data, byte(v))
	}
	return row
}

// parseNumberSlow parses a field that the bulk parser rejected, and stores it in r.values[row]. It returns false if
// the row must be decoded individually, for example because of a type mismatch or a warning. fastType and mark are
// the results of notation.fastPathType.
func (r *runDecoder) parseNumberSlow(column, row int, fastType fieldType, mark byte) (ok bool) {
	field, quoted := r.field(column, row)
	switch {
	case len(field) == 0:
	case fastType == typeInt:
		r.values[row], ok = (*csvscan.Number)(field[:csvscan.Window]).Int(uint(len(field)))
	case fastType == typeFloat:
		r.values[row], ok = (*csvscan.Number)(field[:csvscan.Window]).Float(uint(len(field)), mark)
	}
	if ok || quoted && bytes.IndexByte(field, '"') >= 0 {
		return ok
	}
	c := &r.columns[column]
	t, bits, float := r.t.notation.parse(field)
	if c.takesWholeFloat(t) {
		t, bits, float = r.t.notation.parseWhole(field)
	}
	r.values[row] = bits
	if t == 0 {
		r.nulls = append(r.nulls, row)
	} else if c.typ == typeFloat {
		r.values[row] = math.Float64bits(float)
	}
	return t&^c.allowed == 0 && !c.wouldRound(t)
}
