package csvscan

import (
	"bytes"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// quotedField matches a quoted field, including the CRLF that may follow it at the end of a row.
var quotedField = regexp.MustCompile(`^"([^"]|"")*"(\r\n)?`)

// splitRow is a simple reference implementation of Scanner. It parses the row that starts at text[at], and returns
// the start offset of each field followed by the row's end offset. It returns nil if the row is incomplete or
// contains a stray quote.
func splitRow(text []byte, at int, separator byte) (starts []uint32) {
	for {
		starts = append(starts, uint32(at))
		if quoted := quotedField.Find(text[at:]); quoted != nil {
			at += len(bytes.TrimSuffix(quoted, []byte("\n")))
		} else {
			for at < len(text) && text[at] != separator && text[at] != '\n' && text[at] != '"' {
				at++
			}
		}
		switch {
		case at < len(text) && text[at] == '\n':
			return append(starts, uint32(at+1))
		case at < len(text) && text[at] == separator:
			at++
		default:
			return nil
		}
	}
}

// unquote returns the value of a raw CSV field, without its quoting and its trailing separator or line ending.
func unquote(field []byte) string {
	value, crlf := strings.CutSuffix(string(field), "\r\n")
	if !crlf {
		value = value[:len(value)-1]
	}
	if strings.HasPrefix(value, `"`) {
		value = strings.ReplaceAll(value[1:len(value)-1], `""`, `"`)
	}
	return value
}

// checkColumn checks that the integers, floats and strings that c parses match the results of strconv and unquote for
// the same fields.
func checkColumn(t *testing.T, c Column, rows int) {
	field := func(row int) string { return unquote(c.Text[c.Starts[row*c.Stride]:c.Starts[row*c.Stride+1]]) }
	numbers := make([]uint64, rows)
	for row := range c.Ints(numbers) {
		want, err := strconv.ParseInt(field(row), 10, 64)
		if err != nil || int64(numbers[row]) != want {
			t.Fatalf("%q is the integer %d", field(row), int64(numbers[row]))
		}
	}
	for row := range c.Floats(numbers, '.') {
		want, err := strconv.ParseFloat(field(row), 64)
		if err != nil || numbers[row] != math.Float64bits(want) {
			t.Fatalf("%q is the number %v", field(row), math.Float64frombits(numbers[row]))
		}
	}
	memory := make([]byte, len(c.Text)+Window)
	room := len(c.Text) / 2
	data, offsets := c.AppendStrings(memory[:0:room], []int32{0}, rows)
	for row := range len(offsets) - 1 {
		if got := string(data[offsets[row]:offsets[row+1]]); got != field(row) {
			t.Fatalf("%q is the text %q", field(row), got)
		}
	}
	if len(bytes.Trim(memory[room:], "\x00")) > 0 {
		t.Fatal("AppendStrings wrote beyond the capacity of its buffer")
	}
}

// FuzzScan checks that Scanner finds the same rows, fields and values as a simple reference parser, with and without
// SIMD.
func FuzzScan(f *testing.F) {
	for _, rows := range []string{
		"1,-2.5,a\n", "12345678901234567,1e-7,\"b,\"\"c\"\"\"\r\n", "\"7\",\"0.25\",\"two\nlines\"\n", ",,\n", "-0,1E+22,c:\\d\r\n",
		"0,0.000000000000000000012345,\"" + strings.Repeat("long ", 30) + "\"\n", "1,2,stray\"quote\n", "1,2\n",
	} {
		f.Add([]byte(strings.Repeat(rows, 12)), byte(','), byte(2), byte(0xff))
		f.Add([]byte(strings.Repeat(strings.ReplaceAll(rows, ",", "\t"), 12)), byte('\t'), byte(2), byte(Quotes))
	}
	f.Fuzz(func(t *testing.T, text []byte, separator, fields, allowed byte) {
		if separator >= 0x80 || strings.IndexByte("\x00\"\r\n", separator) >= 0 {
			return
		}
		defer func(had bool) { vector = had }(vector)
		var ends [][]int
		for _, vector = range []bool{vector, false} {
			s := Scanner{Separator: separator, Fields: 1 + int(fields%8), Allowed: Syntax(allowed)}
			s.Scan(text, math.MaxInt)
			ends = append(ends, s.Ends)
			starts := s.Starts(nil)
			begin := 0
			for row, end := range s.Ends {
				got := starts[row*s.Fields:][:s.Fields+1]
				want := splitRow(text, begin, separator)
				if !slices.Equal(got, want) || end != int(got[s.Fields]) {
					t.Fatalf("row %d ends at %d, and its fields start at %v, want %v", row, end, got, want)
				}
				if !s.Multiline && bytes.Count(text[begin:end], []byte("\n")) > 1 {
					t.Fatalf("row %d has several lines", row)
				}
				begin = end
			}
			padded := slices.Concat(text, bytes.Repeat([]byte("1"), Window))
			for i := range len(starts) - 1 { // start at every field, since parsing stops at the first rejected one
				checkColumn(t, Column{padded, starts[i:], s.Fields}, min(3, len(s.Ends)-i/s.Fields))
			}
		}
		if !slices.Equal(ends[0], ends[1]) {
			t.Fatalf("the rows end at %v with vector instructions, and at %v without", ends[0], ends[1])
		}
	})
}
