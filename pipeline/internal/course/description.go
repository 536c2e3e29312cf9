package course

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/lazy"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// These match the words of sampler.Order.String and view.Set.Describe, which are stored formats.
var (
	orderLength = lazy.Regexp(`^[a-z-]+/\d+\((\d+)`)
	mixturePart = lazy.Regexp(`^(\d+)×(.*) at \d+$`)
	sourceFact  = lazy.Regexp(`^source (\d+): (.*)$`)
	weightsFact = lazy.Regexp(`^mixture weights \[(.*)\]`)
	lengthFact  = lazy.Regexp(`^an epoch length of (\d+)$`)
	rowsFact    = lazy.Regexp(`^((?:source \d+: )*)(\d+) rows$`)
)

// parseDescription returns the course of a run that has recorded none.
func parseDescription(order, description string) (Course, error) {
	facts, paths := view.SplitDescription(description)
	if inner, mixes := strings.CutPrefix(order, "mixture/1("); mixes {
		return parseMixture(arguments(strings.TrimSuffix(inner, ")")), facts, paths)
	}
	length, ok := number(lengthFact(), facts[len(facts)-1])
	if !ok {
		length, ok = number(orderLength(), order)
	}
	if !ok {
		return Course{}, ErrUnknown
	}
	if description == "" {
		facts = []string{strconv.Itoa(length) + " rows"}
	}
	stage := Stage{Length: length, Alone: true, Parts: []Part{{Weight: 1}}}
	return Course{[]Source{{Facts: facts, Paths: paths, Order: order}}, []Stage{stage}}, nil
}

// parseMixture returns the course of a mixture. parts describes its sources that have a weight.
func parseMixture(parts, facts, paths []string) (Course, error) {
	n := len(facts) - 2
	if n < 1 {
		return Course{}, ErrUnknown
	}
	weights := weightsFact().FindStringSubmatch(facts[n])
	length, ok := number(lengthFact(), facts[n+1])
	if weights == nil || !ok {
		return Course{}, ErrUnknown
	}
	c := Course{Stages: []Stage{{Length: length}}}
	for id, share := range strings.Fields(weights[1]) {
		source, part := Source{}, Part{ID: id}
		if share != "0" {
			if len(parts) == 0 {
				return Course{}, ErrUnknown
			}
			if part.Weight, ok = number(mixturePart(), parts[0]); !ok {
				return Course{}, ErrUnknown
			}
			source.Order = mixturePart().FindStringSubmatch(parts[0])[2]
			parts = parts[1:]
		}
		c.Sources = append(c.Sources, source)
		c.Stages[0].Parts = append(c.Stages[0].Parts, part)
	}
	for _, fact := range facts[:n] {
		id, ok := number(sourceFact(), fact)
		if !ok || id >= len(c.Sources) {
			return Course{}, ErrUnknown
		}
		source := &c.Sources[id]
		source.Facts = append(source.Facts, sourceFact().FindStringSubmatch(fact)[2])
		if rowsFact().MatchString(fact) && len(paths) > 0 { // each table has this fact, and a path
			source.Paths = append(source.Paths, paths[0])
			paths = paths[1:]
		}
	}
	if len(paths) > 0 { // a name has a comma, so all that follow it are wrong
		for id := range c.Sources {
			c.Sources[id].Paths = nil
		}
	}
	return c, c.check()
}

// arguments splits a list at the commas that aren't in parentheses.
func arguments(list string) (all []string) {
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

// number returns the first group of a pattern in a text, as a number.
func number(pattern *regexp.Regexp, text string) (n int, ok bool) {
	m := pattern.FindStringSubmatch(text)
	if m == nil {
		return 0, false
	}
	n, err := strconv.Atoi(m[1])
	return n, err == nil
}
