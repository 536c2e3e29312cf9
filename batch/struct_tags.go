package batch

import (
	"reflect"
	"strconv"
	"strings"
)

// This file parses the struct tags that determine a field's column name and options.

// tagKeys lists the struct tags that can name a column, in order of precedence.
var tagKeys = []string{"json", "parquet", "csv"}

// tagName returns the name stored under key in a struct tag, such as "id" for `json:"id,omitempty"`. It returns "" if
// there is no name.
func tagName(structTag reflect.StructTag, key string) string {
	name, _, _ := strings.Cut(structTag.Get(key), ",")
	return name
}

// hasTagOption reports whether a struct tag lists option under key. For example, `json:"id,omitempty"` has the option
// "omitempty" under the key "json".
func hasTagOption(structTag reflect.StructTag, key, option string) bool {
	return strings.Contains(structTag.Get(key)+",", ","+option+",")
}

// parseTagOptions parses the options in the field's json, parquet and csv tags, such as omitempty, and stores them in
// fi.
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
	fi.scale, _ = strconv.Atoi(scale) // without a decimal option, this fails and returns 0
}

// A candidateName is a column name to try when matching a struct field to a column.
type candidateName struct {
	name            string
	isCaseSensitive bool
}

// candidateNames returns the column names to try for a struct field, in order of preference. formatTag is the struct
// tag of the file's format, whose name takes precedence.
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
