package batch

import (
	"reflect"
	"strconv"
	"strings"
)

// This file interprets struct tags: it decides the options and the column name of a member,
// that is, of a field of the user's struct (see members.go).

// tagKeys lists the struct tags that can name a column, in order of precedence.
var tagKeys = []string{"json", "parquet", "csv"}

// tagName returns the name part of the given tag, or "".
func tagName(structTag reflect.StructTag, key string) string {
	name, _, _ := strings.Cut(structTag.Get(key), ",")
	return name
}

// hasTagOption reports whether the given tag has an option after its name, as in `json:"id,omitempty"`.
func hasTagOption(structTag reflect.StructTag, key, option string) bool {
	return strings.Contains(structTag.Get(key)+",", ","+option+",")
}

// parseTagOptions sets the member's options from its struct tags.
func (fi *fieldInfo) parseTagOptions() {
	for _, tag := range tagKeys {
		fi.omitEmpty = fi.omitEmpty || hasTagOption(fi.tag, tag, "omitempty") || hasTagOption(fi.tag, tag, "omitzero")
	}
	kind := indirect(fi.typ).Kind()
	isScalar := numberTypes[kind] != 0 || kind == reflect.String // a number, a bool or a string
	fi.isQuoted = isScalar && hasTagOption(fi.tag, "json", "string")
	fi.isJSONInParquet = hasTagOption(fi.tag, "parquet", "json")

	// parquet-go writes decimals as "name,decimal(scale:precision)", in any one of these tags.
	parquetTags := fi.tag.Get("parquet") + fi.tag.Get("parquet-element") + fi.tag.Get("parquet-value")
	_, rest, _ := strings.Cut(parquetTags, ",decimal(")
	scale, _, _ := strings.Cut(rest, ":")
	fi.scale, _ = strconv.Atoi(scale) // without a decimal option, this fails and gives 0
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
func (fi *fieldInfo) candidateNames(formatTag string) (candidates []candidateName) {
	formatName := tagName(fi.tag, formatTag)
	if formatName != "" {
		candidates = append(candidates, candidateName{name: formatName})
	}
	for _, tag := range tagKeys {
		if name := tagName(fi.tag, tag); name != "" && tag != formatTag {
			candidates = append(candidates, candidateName{name: name})
		}
	}
	switch {
	case len(candidates) == 0:
		candidates = append(candidates, candidateName{name: fi.name})
	case formatName == "":
		// The field only has tags for other formats, so the library that wrote the file used the Go name.
		candidates = append(candidates, candidateName{name: fi.name, isCaseSensitive: true})
	}
	return candidates
}
