package runstate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A cursor (the saved position of a run) describes its dataset as a list of facts: see view.Set.Properties. These
// texts are a stored format. This file parses them into structs that can be compared when a run resumes. A Fact
// keeps its original text, and is saved as that text again.

// Fact is one statement in the description of a dataset, such as "source 1: 60000 rows".
type Fact struct {
	text   string
	source string // the prefix that names a nested source, such as "source 1: source 0: ", or ""
	kind   factKind
	count  int    // the number that the fact states, such as 60000; parseFact sets it only for some kinds
	shares string // for a fact that lists a mixture's weights, those weights, separated by spaces

	// stableText is the part of the fact that must stay the same when a table grows. It is usually the whole text,
	// but omits counts that follow from the rows: "12 buckets of ..." becomes "buckets of ...".
	stableText string
}

// factKind says what a Fact describes.
type factKind int

const (
	otherFact      factKind = iota
	tableRows               // the row count of a table
	selection               // a selection of rows by index, or per-row weights
	mixtureWeights          // the weights of a mixture's sources
	epochLength             // the number of samples in an epoch
	packedRows              // the token and row counts of a packed dataset
	buckets                 // the number and size of length buckets
	packedLength            // the length of a stream's packed rows
	tooLong                 // the number of documents that Packing.TooLong drops
	orderedRows             // the row count and checksum of a dataset that is mixed with streams
	readOption              // the Options.Format or a hash type of a table or stream
)

// packedLengthPrefix begins a fact of the kind packedLength.
const packedLengthPrefix = "packing to length "

func parseFacts(texts []string) (facts []Fact) {
	for _, text := range texts {
		facts = append(facts, parseFact(text))
	}
	return facts
}

// parseFact parses one statement from a saved dataset description, such as "60000 rows". Unrecognized text is
// classified as otherFact.
func parseFact(text string) Fact {
	words := trimSourcePrefixes(text)
	f := Fact{text: text, source: strings.TrimSuffix(text, words), stableText: text}
	count, unit := cutNumber(words, " ") // "60000 rows" gives 60000 and "rows"; count is -1 without a number
	epochText, isEpochLength := strings.CutPrefix(words, "an epoch length of ")
	packingText, isPacking := strings.CutPrefix(words, packedLengthPrefix)
	rowLength, _ := cutNumber(packingText, " ")
	switch {
	case isPacking && rowLength >= 0:
		f.kind, f.count = packedLength, rowLength
	case count >= 0 && strings.HasPrefix(unit, "rows in the order "):
		f.kind, f.count = orderedRows, count
	case count >= 0 && unit == "rows":
		f.kind, f.count = tableRows, count
	case count >= 0 && strings.HasPrefix(unit, "tokens in "):
		f.kind = packedRows
		f.stableText = f.source + "packed rows"
	case count >= 0 && unit == "documents longer than a row left out":
		f.kind, f.count = tooLong, count
		f.stableText = f.source + unit
	case count >= 0 && strings.HasPrefix(unit, "buckets of "):
		size, _, _ := strings.Cut(unit, " (") // a checksum follows
		f.kind = buckets
		f.stableText = f.source + size
	case isEpochLength && parseNumber(epochText) >= 0:
		f.kind, f.count = epochLength, parseNumber(epochText)
	case strings.HasPrefix(words, "a selection of"), strings.HasPrefix(words, "row weights"):
		f.kind = selection
	case strings.HasPrefix(words, "the format "), strings.HasPrefix(words, "the type "):
		f.kind = readOption
	case strings.HasPrefix(words, "mixture weights ["):
		f.kind = mixtureWeights
		f.shares, _, _ = strings.Cut(strings.TrimPrefix(words, "mixture weights ["), "]")
	}
	return f
}

// trimSourcePrefixes returns text with all leading "source N: " prefixes removed.
func trimSourcePrefixes(text string) string {
	for {
		id, rest := cutSourcePrefix(text)
		if id < 0 {
			return text
		}
		text = rest
	}
}

// cutSourcePrefix splits "source 3: rest" into 3 and "rest". id is -1 if text has no such prefix.
func cutSourcePrefix(text string) (id int, rest string) {
	if rest, ok := strings.CutPrefix(text, "source "); ok {
		return cutNumber(rest, ": ")
	}
	return -1, text
}

// cutNumber splits text at the first separator, and returns the integer before it and the text after it. n is -1 if
// the separator is missing or is not preceded by a non-negative integer.
func cutNumber(text, separator string) (n int, rest string) {
	digits, rest, found := strings.Cut(text, separator)
	if !found {
		return -1, text
	}
	return parseNumber(digits), rest
}

// parseNumber parses a non-negative integer. It returns -1 if that fails.
func parseNumber(digits string) int {
	n, err := strconv.Atoi(digits)
	if err != nil {
		return -1
	}
	return max(n, -1)
}

// isTopLevel reports whether f is of kind k and describes the whole dataset rather than a nested source.
func (f Fact) isTopLevel(k factKind) bool { return f.kind == k && f.source == "" }

// MarshalText returns the original text of the fact.
func (f Fact) MarshalText() ([]byte, error) { return []byte(f.text), nil }

// UnmarshalText parses the output of MarshalText.
func (f *Fact) UnmarshalText(text []byte) error {
	*f = parseFact(string(text))
	return nil
}

// NumDroppedDocuments returns the number of documents that sequence packing drops from s because they are too long.
func (s Source) NumDroppedDocuments() (documents int) {
	for _, f := range s.Facts {
		if f.kind == tooLong {
			documents += f.count
		}
	}
	return documents
}

// PackingChange describes the difference if current has the same documents as s, but packs them with another length,
// strategy or limit on their length. Otherwise, it returns "".
func (s State) PackingChange(current State) string {
	savedSettings, savedOthers := s.splitPackingFacts()
	settings, others := current.splitPackingFacts()
	if slices.Equal(savedSettings, settings) || !slices.Equal(savedOthers, others) {
		return ""
	}
	return fmt.Sprintf("the packing has changed from %q to %q", savedSettings, settings)
}

// splitPackingFacts returns the texts of the facts that state how the sources are packed, and of those that do not depend
// on it. It omits the numbers of packed rows.
func (s State) splitPackingFacts() (settings, others []string) {
	for _, source := range s.Sources {
		for _, f := range source.Facts {
			switch f.kind {
			case packedLength, tooLong:
				settings = append(settings, f.text)
			case packedRows, epochLength:
			default:
				others = append(others, f.text)
			}
		}
	}
	return settings, others
}

// SplitsLaterThan reports whether s and current both contain a split, and s applies it after more operations, such as
// weighted sampling. Only such operations can have put a row on both sides.
func (s State) SplitsLaterThan(current State) bool {
	saved, now := s.factsBeforeSplit(), current.factsBeforeSplit()
	return now >= 0 && saved > now
}

// factsBeforeSplit returns the number of facts that precede the first split of any source, or -1 if there is no split.
func (s State) factsBeforeSplit() int {
	isSplit := func(f Fact) bool { return f.kind == selection && strings.Contains(f.text, " by a split ") }
	for _, source := range s.Sources {
		if i := slices.IndexFunc(source.Facts, isSplit); i >= 0 {
			return i
		}
	}
	return -1
}
