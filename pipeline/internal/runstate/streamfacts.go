package runstate

import (
	"slices"
	"strconv"
	"strings"
)

// Facts describes one source of a run that has streams, for package streamstate. Each Fact is one statement, such
// as "packing to length 8 by concat" for a stream, or "70 rows in the order 0a1b2c3d" for a dataset that is mixed with
// streams.
type Facts []Fact

// SplitFacts parses facts that are stored as one text, with commas between them.
func SplitFacts(text string) Facts { return parseFacts(strings.Split(text, ", ")) }

// PackedLength returns the length of a stream's packed rows, or 0.
func (all Facts) PackedLength() int { return all.count(packedLength) }

// Rows returns the row count of a dataset that is mixed with streams, or 0 for a stream.
func (all Facts) Rows() int { return all.count(orderedRows) }

// count returns the number in the first fact of kind k, or 0 if there is none.
func (all Facts) count(k factKind) int {
	for _, f := range all {
		if f.isTopLevel(k) {
			return f.count
		}
	}
	return 0
}

// DropsLong reports whether a stream omits the documents that are longer than a row.
func (all Facts) DropsLong() bool { return slices.ContainsFunc(all, Fact.dropsLong) }

func (f Fact) dropsLong() bool { return f.text == "no documents longer than a row" }

// EqualExceptPacking reports whether all and others describe packed streams that are equal apart from PackedLength
// and DropsLong.
func (all Facts) EqualExceptPacking(others Facts) bool {
	all = slices.DeleteFunc(slices.Clone(all), Fact.dropsLong)
	others = slices.DeleteFunc(slices.Clone(others), Fact.dropsLong)
	if all.PackedLength() <= 0 || others.PackedLength() <= 0 {
		return false
	}
	return slices.EqualFunc(all, others, func(a, b Fact) bool { return a.textWithoutLength() == b.textWithoutLength() })
}

// textWithoutLength returns the text of the fact with any packed length removed. For example, "packing to length 8 by
// concat" loses the "8".
func (f Fact) textWithoutLength() string {
	return strings.Replace(f.text, packedLengthPrefix+strconv.Itoa(f.count), packedLengthPrefix, 1)
}
