package cache

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
)

// identityVersion is part of every Identity. Increasing it makes all unfinished writes start again.
const identityVersion = 13

// firstOptions are the fields of format.Options that count in an Identity even if they aren't set.
var firstOptions = strings.Fields("Tokens TokenType Documents EndOfText Marker Types CSV Field Orient Refs Classes EveryIndex Wanted")

// Identity returns a hash of the files and options of a decoded table, or "" for other tables.
// Unfinished writes store it, so it stays the same if the cache gets another version, or if
// options are added. It changes with the version of the format, since the rows may have.
func Identity(r mapped.Reader) string {
	d := datasetOf(r)
	if d == nil {
		return ""
	}
	return d.identity + d.listing + versionSuffix(d.format.Version)
}

// identityOf hashes the options that decide the rows, and the directory of the files.
func identityOf(name string, opts Options, whole ipcfile.Whole, plan *format.Plan, where string) string {
	opts.Format.Wanted, opts.Format.Required = nil, nil
	var values []string
	for field, value := range reflect.ValueOf(opts.Format).Fields() {
		if slices.Contains(firstOptions, field.Name) {
			values = append(values, fmt.Sprint(value))
		} else if !value.IsZero() {
			values = append(values, fmt.Sprint(field.Name, ":", value))
		}
	}
	options := "{" + strings.Join(values, " ") + "}"
	if plan != nil {
		rows := *plan
		rows.Notes = nil
		plan = &rows
	}
	planned, _ := json.Marshal(plan) // it has only text and booleans
	return scanlog.Key(fmt.Sprintln(identityVersion, name, options, opts.Format.Classes == nil, opts.SkipBad), fmt.Sprintf("%#v %s %q", whole, planned, opts.Retype), where)
}

// entryVersion returns the version of the cache entries of a format.
func entryVersion(f *format.Format) int { return f.Version + f.ChecksVersion }

// versionSuffix returns a version as the end of a hash. It is "" for version 0.
func versionSuffix(version int) string {
	if version == 0 {
		return ""
	}
	return "v" + strconv.Itoa(version)
}

// supersedes reports whether the variantKey of another entry differs only in an older version of the format.
func (d *dataset) supersedes(variantKey string) bool {
	hash, suffix, _ := strings.Cut(variantKey, "v")
	version, _ := strconv.Atoi(suffix)
	current := entryVersion(d.format)
	return version < current && hash+versionSuffix(current) == d.variantKey
}
