package traits

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Format is the file format that values were read from. It determines which methods of a destination type batch.Scan
// calls. For values from several formats, it is a sorted, comma-separated list. The zero value means Unknown.
type Format string

// The formats. Shards store these names.
const (
	JSON    Format = "json"
	CSV     Format = "csv"
	Binary  Format = "binary" // Parquet, Arrow and other files that store typed values
	Unknown Format = "unknown"
	// StatedUnknown explicitly marks a column of an Arrow record as Unknown. Without it, the column would default to
	// Binary.
	StatedUnknown Format = "none"
)

// FormatKey is the key in a column's Encodings under which shards store its Format. It is not a valid path, so
// releases that don't know it ignore it.
const FormatKey = "format"

// Split returns the individual formats in f. There is at least one.
func (f Format) Split() (formats []Format) {
	for name := range strings.SplitSeq(string(cmp.Or(f, Unknown)), ",") {
		formats = append(formats, Format(name))
	}
	return formats
}

// Merge returns the format of values that come from either f or other.
func (f Format) Merge(other Format) Format {
	if f == other {
		return f
	}
	names := strings.Split(string(cmp.Or(f, Unknown)+","+cmp.Or(other, Unknown)), ",")
	slices.Sort(names)
	return Format(strings.Join(slices.Compact(names), ","))
}

// Format returns the format that is recorded for a column, or "".
func (e Encodings) Format() Format { return Format(e[FormatKey]) }

// normalizedFormat is like Format, but maps StatedUnknown to Unknown.
func (e Encodings) normalizedFormat() Format {
	if format := e.Format(); format != StatedUnknown {
		return format
	}
	return Unknown
}

// WithFormat returns a copy of e that records format. If format is unknown, the copy records no format. It returns
// nil if the copy would be empty.
func (e Encodings) WithFormat(format Format) Encodings {
	isUnknown := format == "" || format == Unknown
	hasOnlyFormat := len(e) == 1 && e.Format() != ""
	if isUnknown && (len(e) == 0 || hasOnlyFormat) {
		return nil
	}
	changed := Encodings{}
	maps.Copy(changed, e)
	changed[FormatKey] = Encoding(format)
	if isUnknown {
		delete(changed, FormatKey)
	}
	return changed
}

// FormatOf returns the format that the values of a column came from.
func (t Traits) FormatOf(column string) Format {
	return cmp.Or(t.Encodings[column].normalizedFormat(), t.Format, Unknown)
}

// CombinedFormat returns the union of the formats of all columns. Shards record a format either for all their columns
// or for none.
func (t Traits) CombinedFormat() (all Format) {
	for _, encodings := range t.Encodings {
		if format := encodings.normalizedFormat(); format != "" {
			all = format.Merge(cmp.Or(all, format))
		}
	}
	return cmp.Or(all, t.Format)
}
