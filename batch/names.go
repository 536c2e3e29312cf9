package batch

import (
	"reflect"
	"strconv"
	"strings"
)

// This file interprets struct tags: it decides the options and the column name of a member,
// that is, of a field of the user's struct (see members.go).

// tags lists the struct tags that can name a column, in order of precedence.
var tags = []string{"json", "parquet", "csv"}

// tagName returns the name part of the given tag, or "".
func tagName(all reflect.StructTag, tag string) string {
	name, _, _ := strings.Cut(all.Get(tag), ",")
	return name
}

// hasOption reports whether the given tag has an option after its name, as in `json:"id,omitempty"`.
func hasOption(all reflect.StructTag, tag, option string) bool {
	return strings.Contains(all.Get(tag)+",", ","+option+",")
}

// readTagOptions sets the member's options from its struct tags.
func (m *member) readTagOptions() {
	for _, tag := range tags {
		m.omitsEmpty = m.omitsEmpty || hasOption(m.tag, tag, "omitempty") || hasOption(m.tag, tag, "omitzero")
	}
	kind := indirect(m.typ).Kind()
	isScalar := numberTypes[kind] != 0 || kind == reflect.String // a number, a bool or a string
	m.isQuoted = isScalar && hasOption(m.tag, "json", "string")
	m.isJSONInParquet = hasOption(m.tag, "parquet", "json")

	// parquet-go writes decimals as "name,decimal(scale:precision)", in any one of these tags.
	parquetTags := m.tag.Get("parquet") + m.tag.Get("parquet-element") + m.tag.Get("parquet-value")
	_, rest, _ := strings.Cut(parquetTags, ",decimal(")
	scale, _, _ := strings.Cut(rest, ":")
	m.scale, _ = strconv.Atoi(scale) // without a decimal option, this fails and gives 0
}

// A candidateName is a name that a field's column may have.
type candidateName struct {
	name            string
	isCaseSensitive bool
}

// candidateNames returns the possible names of the member's column, best first. formatTag is the struct tag of
// the file's format, whose name takes precedence.
//
// For example, in a Parquet file, the field UserID `json:"user"` has two candidates: first "user", ignoring
// case, and then exactly "UserID".
func (m *member) candidateNames(formatTag string) (candidates []candidateName) {
	formatName := tagName(m.tag, formatTag)
	if formatName != "" {
		candidates = append(candidates, candidateName{name: formatName})
	}
	for _, tag := range tags {
		if name := tagName(m.tag, tag); name != "" && tag != formatTag {
			candidates = append(candidates, candidateName{name: name})
		}
	}
	switch {
	case len(candidates) == 0:
		candidates = append(candidates, candidateName{name: m.name})
	case formatName == "":
		// The field only has tags for other formats, so the library that wrote the file used the Go name.
		candidates = append(candidates, candidateName{name: m.name, isCaseSensitive: true})
	}
	return candidates
}
