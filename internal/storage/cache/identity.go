package cache

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// identityVersion is hashed into every Identity. Incrementing it forces all interrupted write jobs to start over.
const identityVersion = 13

// alwaysHashedOptions lists the fields of format.Options that are hashed into an Identity even if they are unset.
var alwaysHashedOptions = strings.Fields("Tokens TokenType Documents EndOfText Marker Types CSV Field Orient Refs Classes EveryIndex Wanted")

// Identity returns a fingerprint of the source files and options of a cached table, or "" for any other table. Write
// jobs store it in order to resume, so it is stable across cache versions and the addition of new options. It does
// change with the format's version, because a new version may decode different rows.
func Identity(r mapped.Reader) string {
	d := datasetOf(r)
	if d == nil {
		return ""
	}
	return d.identity + d.listingHash + versionSuffix(d.format.Version)
}

// identityOf returns a hash of the format name, the source directory, and the options that affect the decoded rows.
func identityOf(formatName string, opts Options, whole ipcfile.Whole, plan *format.Plan, sourceDir string) string {
	opts.Format.Wanted, opts.Format.Required, opts.Format.Choice = nil, nil, format.Choice{}
	var values []string
	for field, value := range reflect.ValueOf(opts.Format).Fields() {
		if slices.Contains(alwaysHashedOptions, field.Name) {
			values = append(values, fmt.Sprint(value))
		} else if !value.IsZero() {
			values = append(values, fmt.Sprint(field.Name, ":", value))
		}
	}
	if csv.WereNullsMisread(opts.Format.CSV) { // stored keys contain this entry, so it must not change
		values = append(values, "NullsRevision:1")
	}
	if revision := csv.SeparatorRevision(opts.Format.CSV); revision > 0 {
		values = append(values, fmt.Sprint("SeparatorRevision:", revision))
	}
	options := "{" + strings.Join(values, " ") + "}"
	if plan != nil {
		rows := *plan
		rows.Notes = nil
		plan = &rows
	}
	planJSON, _ := stablejson.Marshal(plan) // cannot fail: a plan contains only strings and booleans
	return scanlog.Key(
		fmt.Sprintln(identityVersion, formatName, options, opts.Format.Classes == nil, opts.SkipBad),
		stabletext.Sprintf("%#v %s %q", whole, planJSON, opts.Retype),
		sourceDir,
	)
}

// entryVersion returns the version number of cache entries for format f.
func entryVersion(f *format.Format) int { return f.Version + f.ChecksVersion }

// versionSuffix formats version as a suffix for a hash, such as "v2". It returns "" for version 0.
func versionSuffix(version int) string {
	if version == 0 {
		return ""
	}
	return "v" + strconv.Itoa(version)
}

// supersedes reports whether variantKey, taken from another cache entry, matches d's key except for having an older
// format version.
func (d *dataset) supersedes(variantKey string) bool {
	hash, suffix, _ := strings.Cut(variantKey, "v")
	version, _ := strconv.Atoi(suffix)
	current := entryVersion(d.format)
	return version < current && hash+versionSuffix(current) == d.variantKey
}
