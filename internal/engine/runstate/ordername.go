package runstate

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// Order is the parsed name of a sampling order (a sampler.Order.String), such as
// "streaming/1(900 in 3 shards 5d0c…, 2 lanes, global batch 8)".
// Lanes are the parts of the data that such an order reads in parallel. A mixture's name has other names nested in it.
// An Order is zero for a source that was never read. It keeps its original text, and is saved as that text again.
//
// "streaming-evenly" is the variant of "streaming" that is used if the number of lanes is chosen automatically.
// Family and equalExceptLanes treat the two as the same order.
type Order struct {
	text         string
	Family       string // the name of the order, without the suffix "-evenly"
	Samples      int    // the number of samples, which is the first argument; -1 if absent
	Global       int    // the global batch size of the first streaming order in the text; 0 if there is none
	withoutBatch string // the text without the global batch and the lanes
}

var (
	orderNamePattern  = lazy.Regexp(`([a-z-]+)/(\d+)\((\d*)`)             // groups: name, version, sample count
	orderBatchPattern = lazy.Regexp(`(, \d+ lanes)?, global batch (\d+)`) // groups: lanes, global batch size
)

// parseOrder parses the string form of a sampling order, as returned by sampler.Order.String. The text may contain
// nested orders.
func parseOrder(text string) Order {
	if text == "" {
		return Order{}
	}
	name, _, _ := strings.Cut(text, "/")
	return Order{
		text:         text,
		Family:       strings.TrimSuffix(name, "-evenly"),
		Samples:      parseSampleCount(name, text),
		Global:       parseStreamingBatchSize(text),
		withoutBatch: orderBatchPattern().ReplaceAllString(text, ""),
	}
}

// usesUserOrder reports whether the order contains one that Config.Order selects, and not only draws by weight.
func (o Order) usesUserOrder() bool {
	return slices.ContainsFunc(orderNamePattern().FindAllStringSubmatch(o.text, -1), func(match []string) bool {
		return match[1] != "weighted" && match[1] != "mixture"
	})
}

// parseSampleCount extracts COUNT from a sampling order string of the form "NAME/VERSION(COUNT...)". It returns -1 if
// there is no count, or if NAME differs from name.
func parseSampleCount(name, text string) int {
	match := orderNamePattern().FindStringSubmatch(text)
	if match == nil {
		return -1
	}
	matchedName, samples := match[1], match[3]
	if matchedName != name { // the match is not the outermost order
		return -1
	}
	return parseNumber(samples)
}

// parseStreamingBatchSize returns the global batch size of the first streaming sampling order described in text, or 0
// if there is none.
func parseStreamingBatchSize(text string) (global int) {
	for _, match := range orderBatchPattern().FindAllStringSubmatch(text, -1) {
		hasLanes, digits := match[1] != "", match[2]
		if hasLanes && global == 0 { // an order that states a global batch but no lanes is not a streaming order
			global = parseNumber(digits)
		}
	}
	return global
}

// isStreaming reports whether o is or contains a streaming sampling order.
func (o Order) isStreaming() bool { return o.Global > 0 }

// usesStreamingEvenly reports whether o, or an order nested in it, was created by sampler.StreamingEvenly.
func (o Order) usesStreamingEvenly() bool { return strings.Contains(o.text, "-evenly/") }

// equalExceptLanes reports whether two sampling orders are equal, ignoring the global batch size and the number of
// lanes (shards read in parallel).
func (o Order) equalExceptLanes(other Order) bool {
	return strings.Replace(o.withoutBatch, "-evenly/", "/", 1) == strings.Replace(other.withoutBatch, "-evenly/", "/", 1)
}

// MarshalText returns the original text of the order.
func (o Order) MarshalText() ([]byte, error) { return []byte(o.text), nil }

// UnmarshalText parses the output of MarshalText.
func (o *Order) UnmarshalText(text []byte) error {
	*o = parseOrder(string(text))
	return nil
}
