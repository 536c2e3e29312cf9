package runstate

import (
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// This file reconstructs a State from a cursor (a saved position) that stores no JSON. Such a cursor has only
// the name of its sampling order, such as "keyed/1(60000)", and a description of the dataset. The description
// is a list of facts, such as "source 1: 60000 rows", and the paths of the data.

// parseDescription reconstructs a State from a checkpoint in the plain-text format, which consists of the sampling
// order's name and a dataset description produced by view.Set.Describe.
func parseDescription(order, description string) (State, error) {
	texts, paths := view.SplitDescription(description)
	source := Source{Facts: parseFacts(texts), Paths: paths, Order: parseOrder(order)}
	if inner, isMixture := strings.CutPrefix(order, "mixture/1("); isMixture {
		return parseMixture(splitArguments(strings.TrimSuffix(inner, ")")), source.Facts, paths)
	}
	// The run has a single dataset. Its epoch length is in the order's name, except for a concatenation. For other orders,
	// the length in the facts may be wrong, because a custom sampler or selection is not part of them.
	// There is always a last fact, since even an empty description is split into one empty text.
	length := source.Order.Samples // -1 if the name has no number
	if last := source.Facts[len(source.Facts)-1]; source.Order.Family == "concat" && last.isTopLevel(epochLength) {
		length = last.count
	}
	if length < 0 {
		return State{}, ErrUnknownOrder
	}
	if description == "" { // only the length is known, so use it as the row count
		source.Facts = []Fact{parseFact(strconv.Itoa(length) + " rows")}
	}
	// A stage is a period with fixed sources and weights. Alone means that the source is not in a mixture.
	stage := Stage{Length: length, Alone: true, Components: []Component{{Weight: 1}}}
	return State{[]Source{source}, []Stage{stage}}, nil
}

// parseMixture reconstructs a mixture's State from a checkpoint in the plain-text format. It combines two lists:
//
//   - A fact such as "mixture weights [0.75 0 0.25]" has the share of every source.
//   - parts, the arguments in the order's name, has an entry such as "3×keyed/1(60000) at 0" for each source
//     whose share is not 0. The entry contains the source's exact integer weight and its order.
func parseMixture(parts []string, facts []Fact, paths []string) (State, error) {
	// The facts of the sources are followed by the weights and the epoch length.
	if len(facts) < 3 {
		return State{}, ErrUnknownOrder
	}
	sourceFacts := facts[:len(facts)-2]
	weights, length := facts[len(facts)-2], facts[len(facts)-1]
	if !weights.isTopLevel(mixtureWeights) || !length.isTopLevel(epochLength) {
		return State{}, ErrUnknownOrder
	}
	sources, components, ok := parseComponents(strings.Fields(weights.shares), parts)
	if !ok {
		return State{}, ErrUnknownOrder
	}
	s := State{Sources: sources, Stages: []Stage{{Length: length.count, Components: components}}}
	if err := s.distributeFacts(sourceFacts, paths); err != nil {
		return State{}, err
	}
	return s, s.validate()
}

// parseComponents parses a mixture's sources and weights from a plain-text checkpoint. fractions lists every source's
// normalized weight. entries contains a "WEIGHT×ORDER at OFFSET" string for each source whose weight is not zero. ok
// is false if an entry is missing or malformed.
func parseComponents(fractions, entries []string) (sources []Source, components []Component, ok bool) {
	for id, share := range fractions {
		var weight int
		var order Order
		if share != "0" {
			if len(entries) == 0 {
				return nil, nil, false
			}
			if weight, order, ok = parseMixtureEntry(entries[0]); !ok {
				return nil, nil, false
			}
			entries = entries[1:]
		}
		sources = append(sources, Source{Order: order})
		components = append(components, Component{ID: id, Weight: weight})
	}
	return sources, components, true
}

// parseMixtureEntry extracts one source's weight and sampling order from a string of the form "WEIGHT×ORDER at
// OFFSET". ok is false if entry is malformed.
func parseMixtureEntry(entry string) (weight int, order Order, ok bool) {
	weight, rest := cutNumber(entry, "×") // -1 if there is no number
	end := strings.LastIndex(rest, " at ")
	if weight < 0 || end < 0 {
		return 0, Order{}, false
	}
	return weight, parseOrder(rest[:end]), true
}

// distributeFacts copies each statement (fact) in a mixture's saved description to the source that it names. For
// example, "source 1: 60000 rows" goes to s.Sources[1]. Each row count describes one table, so its source also
// receives the next entry in paths.
func (s *State) distributeFacts(facts []Fact, paths []string) error {
	for _, fact := range facts {
		id, text := cutSourcePrefix(fact.text)
		if id < 0 || id >= len(s.Sources) {
			return ErrUnknownOrder
		}
		source := &s.Sources[id]
		source.Facts = append(source.Facts, parseFact(text))
		isTableOfAnySource := fact.kind == tableRows // isTopLevel would reject the "source N: " prefix
		if isTableOfAnySource && len(paths) > 0 {
			source.Paths = append(source.Paths, paths[0])
			paths = paths[1:]
		}
	}
	// The stored paths are separated by commas. If any are left over, a path contained a comma and was split in two.
	// The sources may then have the wrong paths, so discard them all.
	if len(paths) > 0 {
		for id := range s.Sources {
			s.Sources[id].Paths = nil
		}
	}
	return nil
}

// splitArguments splits a list at the commas that aren't in parentheses.
func splitArguments(list string) (all []string) {
	depth, start := 0, 0
	for i, r := range list {
		switch {
		case r == '(':
			depth++
		case r == ')':
			depth--
		case r == ',' && depth == 0:
			all = append(all, strings.TrimSpace(list[start:i]))
			start = i + 1
		}
	}
	return append(all, strings.TrimSpace(list[start:]))
}
