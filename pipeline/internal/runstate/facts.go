package runstate

import (
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// A cursor (the saved position of a run) describes its dataset and its sampling order in text: see
// view.Set.Facts and sampler.Order.String. These texts are stored formats. This file parses them into structs
// that can be compared when a run resumes. Each struct keeps its original text, and is saved as that text
// again.

// Fact is one statement in the description of a dataset, such as "source 1: 60000 rows".
type Fact struct {
	text   string
	source string // the prefix that names a nested source, such as "source 1: source 0: ", or ""
	kind   kind
	count  int    // the number that the fact states, such as 60000; parseFact sets it only for some kinds
	shares string // for a fact that lists a mixture's weights, those weights, separated by spaces

	// rule is the part of the fact that must stay the same when a table grows. It is usually the whole text, but
	// omits counts that follow from the rows: "12 buckets of ..." becomes "buckets of ...".
	rule string
}

// kind says what a Fact describes.
type kind int

const (
	otherFact      kind = iota
	table               // the row count of a table
	selection           // a selection of rows by index, or per-row weights
	mixtureWeights      // the weights of a mixture's sources
	epochLength         // the number of samples in an epoch
	packedRows          // the token and row counts of a packed dataset
	buckets             // the number and size of length buckets
	packedLength        // the length of a stream's packed rows
	tooLong             // the number of documents that Packing.TooLong drops
	orderedRows         // the row count and checksum of a dataset that is mixed with streams
)

const packingTo = "packing to length "

func parseFacts(texts []string) (facts []Fact) {
	for _, text := range texts {
		facts = append(facts, parseFact(text))
	}
	return facts
}

// parseFact classifies a fact by its wording. Unknown wording has the kind otherFact.
func parseFact(text string) Fact {
	words := trimSources(text)
	f := Fact{text: text, source: strings.TrimSuffix(text, words), rule: text}
	count, unit := cutNumber(words, " ") // "60000 rows" gives 60000 and "rows"; count is -1 without a number
	epochText, isEpochLength := strings.CutPrefix(words, "an epoch length of ")
	packingText, isPacking := strings.CutPrefix(words, packingTo)
	rowLength, _ := cutNumber(packingText, " ")
	switch {
	case isPacking && rowLength >= 0:
		f.kind, f.count = packedLength, rowLength
	case count >= 0 && strings.HasPrefix(unit, "rows in the order "):
		f.kind, f.count = orderedRows, count
	case count >= 0 && unit == "rows":
		f.kind, f.count = table, count
	case count >= 0 && strings.HasPrefix(unit, "tokens in "):
		f.kind = packedRows
		f.rule = f.source + "packed rows"
	case count >= 0 && unit == "documents longer than a row left out":
		f.kind, f.count = tooLong, count
		f.rule = f.source + unit
	case count >= 0 && strings.HasPrefix(unit, "buckets of "):
		size, _, _ := strings.Cut(unit, " (") // a checksum follows
		f.kind = buckets
		f.rule = f.source + size
	case isEpochLength && number(epochText) >= 0:
		f.kind, f.count = epochLength, number(epochText)
	case strings.HasPrefix(words, "a selection of"), strings.HasPrefix(words, "row weights"):
		f.kind = selection
	case strings.HasPrefix(words, "mixture weights ["):
		f.kind = mixtureWeights
		f.shares, _, _ = strings.Cut(strings.TrimPrefix(words, "mixture weights ["), "]")
	}
	return f
}

// trimSources removes all "source N: " prefixes from a fact.
func trimSources(text string) string {
	for {
		id, rest := cutSource(text)
		if id < 0 {
			return text
		}
		text = rest
	}
}

// Facts describes one source of a run that has streams.
type Facts []Fact

// SplitFacts parses facts that are stored as one text, with commas between them.
func SplitFacts(text string) Facts { return parseFacts(strings.Split(text, ", ")) }

// PackedLength returns the length of a stream's packed rows, or 0.
func (all Facts) PackedLength() int { return all.count(packedLength) }

// Rows returns the row count of a dataset that is mixed with streams, or 0 for a stream.
func (all Facts) Rows() int { return all.count(orderedRows) }

// count returns the number in the first fact of kind k, or 0 if there is none.
func (all Facts) count(k kind) int {
	for _, f := range all {
		if f.is(k) {
			return f.count
		}
	}
	return 0
}

// DropsLong reports whether a stream omits the documents that are longer than a row.
func (all Facts) DropsLong() bool { return slices.ContainsFunc(all, Fact.dropsLong) }

func (f Fact) dropsLong() bool { return f.text == "no documents longer than a row" }

// DifferInPacking reports whether both describe packed streams that are equal apart from PackedLength and DropsLong.
func (all Facts) DifferInPacking(others Facts) bool {
	all = slices.DeleteFunc(slices.Clone(all), Fact.dropsLong)
	others = slices.DeleteFunc(slices.Clone(others), Fact.dropsLong)
	if all.PackedLength() <= 0 || others.PackedLength() <= 0 {
		return false
	}
	return slices.EqualFunc(all, others, func(a, b Fact) bool { return a.withoutLength() == b.withoutLength() })
}

// withoutLength returns the text of the fact with any packed length removed.
func (f Fact) withoutLength() string {
	return strings.Replace(f.text, packingTo+strconv.Itoa(f.count), packingTo, 1)
}

// is reports whether the fact has kind k, and describes the whole dataset rather than a nested source.
func (f Fact) is(k kind) bool { return f.kind == k && f.source == "" }

// cutSource splits "source 3: rest" into 3 and "rest". id is -1 if text has no such prefix.
func cutSource(text string) (id int, rest string) {
	if rest, ok := strings.CutPrefix(text, "source "); ok {
		return cutNumber(rest, ": ")
	}
	return -1, text
}

// cutNumber returns the number before a separator, or -1, and the text after it.
func cutNumber(text, separator string) (n int, rest string) {
	digits, rest, found := strings.Cut(text, separator)
	if !found {
		return -1, text
	}
	return number(digits), rest
}

// number parses a non-negative integer. It returns -1 if that fails.
func number(digits string) int {
	n, err := strconv.Atoi(digits)
	if err != nil {
		return -1
	}
	return max(n, -1)
}

// MarshalText returns the original text of the fact.
func (f Fact) MarshalText() ([]byte, error) { return []byte(f.text), nil }

// UnmarshalText undoes MarshalText.
func (f *Fact) UnmarshalText(text []byte) error {
	*f = parseFact(string(text))
	return nil
}

// Order is a sampler.Order.String, such as "streaming/1(900 in 3 shards 5d0c…, 2 lanes, global batch 8)".
// It is zero for a source that was never read.
//
// "streaming-evenly" is the variant of "streaming" that is used if the number of lanes is chosen automatically.
// Family and equalExceptLanes treat the two as the same order.
type Order struct {
	text    string
	Family  string // the name of the order, without the suffix "-evenly"
	Samples int    // the number of samples, which is the first argument; -1 if absent
	Global  int    // the global batch size of the first streaming order in the text; 0 if there is none
	base    string // the text without the global batch and the lanes
}

var (
	orderName  = lazy.Regexp(`([a-z-]+)/(\d+)\((\d*)`)             // captures the name, the version and the samples
	orderBatch = lazy.Regexp(`(, \d+ lanes)?, global batch (\d+)`) // only streaming orders have lanes
)

// parseOrder parses the name of an order, which may contain nested orders.
func parseOrder(text string) Order {
	if text == "" {
		return Order{}
	}
	name, _, _ := strings.Cut(text, "/")
	o := Order{text: text, Family: strings.TrimSuffix(name, "-evenly"), Samples: -1, base: orderBatch().ReplaceAllString(text, "")}
	if m := orderName().FindStringSubmatch(text); m != nil {
		matchedName, samples := m[1], m[3]
		if matchedName == name { // otherwise the match is not the outermost order
			o.Samples = number(samples)
		}
	}
	for _, m := range orderBatch().FindAllStringSubmatch(text, -1) {
		hasLanes, globalBatch := m[1] != "", m[2]
		if hasLanes && o.Global == 0 {
			o.Global = number(globalBatch)
		}
	}
	return o
}

// equalExceptLanes reports whether two orders are equal apart from their lanes and global batch size.
func (o Order) equalExceptLanes(other Order) bool {
	return strings.Replace(o.base, "-evenly/", "/", 1) == strings.Replace(other.base, "-evenly/", "/", 1)
}

// MarshalText returns the original text of the order.
func (o Order) MarshalText() ([]byte, error) { return []byte(o.text), nil }

// UnmarshalText undoes MarshalText.
func (o *Order) UnmarshalText(text []byte) error {
	*o = parseOrder(string(text))
	return nil
}
