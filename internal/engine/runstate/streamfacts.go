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

// SplitFacts parses a comma-separated dataset description into its individual statements, such as "60000 rows".
func SplitFacts(text string) Facts { return parseFacts(strings.Split(text, ", ")) }

// PackedLength returns the sequence length to which the described stream is packed, or 0 if it is not packed.
func (facts Facts) PackedLength() int { return facts.numericValue(packedLength) }

// Rows returns the number of rows in the described source, or 0 if it is a stream, whose length is unknown.
func (facts Facts) Rows() int { return facts.numericValue(orderedRows) }

// numericValue returns the number, such as a row count, in the first top-level entry of kind k in the dataset
// description. It returns 0 if there is no such entry.
func (facts Facts) numericValue(k factKind) int {
	for _, f := range facts {
		if f.isTopLevel(k) {
			return f.count
		}
	}
	return 0
}

// DropsLong reports whether the described stream drops documents that exceed the packed sequence length.
func (facts Facts) DropsLong() bool { return slices.ContainsFunc(facts, Fact.dropsLong) }

func (f Fact) dropsLong() bool { return f.text == "no documents longer than a row" }

// EqualExceptPacking reports whether two descriptions are of packed streams that differ at most in their sequence
// length and in whether they drop overlong documents.
func (facts Facts) EqualExceptPacking(others Facts) bool {
	facts = slices.DeleteFunc(slices.Clone(facts), Fact.dropsLong)
	others = slices.DeleteFunc(slices.Clone(others), Fact.dropsLong)
	if facts.PackedLength() <= 0 || others.PackedLength() <= 0 {
		return false
	}
	return slices.EqualFunc(facts, others, func(a, b Fact) bool { return a.textWithoutLength() == b.textWithoutLength() })
}

// textWithoutLength returns f's text with the packed sequence length, if any, removed, so that descriptions can be
// compared regardless of that length.
func (f Fact) textWithoutLength() string {
	return strings.Replace(f.text, packedLengthPrefix+strconv.Itoa(f.count), packedLengthPrefix, 1)
}
