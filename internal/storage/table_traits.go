package storage

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// Traits returns the batch.Batch.Traits of the table's batches.
func (t *Table) Traits() traits.Traits { return t.traits }

// Traits is like [Table.Traits].
func (s *Stream) Traits() traits.Traits { return s.template.traits }

// structTags maps a format name to the struct tag key that Go libraries use for that format.
var structTags = map[string]string{"jsonl": "json", "parquet": "parquet", "csv": "csv"}

// scanFormats maps a format name to the traits.Format that selects the conversion rules of batch.Scan.
var scanFormats = map[string]traits.Format{
	"jsonl": traits.JSON, "csv": traits.CSV, "parquet": traits.Binary, "arrow": traits.Binary,
	"npy": traits.Binary, "npz": traits.Binary, "idx": traits.Binary,
}

// sourceFormatName returns the name of the dataset's file format. It returns "" for shards written by shardfeed,
// whose columns record their original format.
func sourceFormatName(found *discover.Found) string {
	name := "arrow"
	if found.Index != nil {
		name = found.Index.Format
	} else if found.Format != nil {
		name = found.Format.Name
	}
	if scanFormats[name] == traits.Binary && found.IsWrittenByShardfeed() {
		return ""
	}
	return name
}

// buildTraits returns the batch metadata for a dataset in the named format. types describes the decoded columns, and
// mappedTraits describes the columns that are memory-mapped directly.
func (o Options) buildTraits(formatName string, types []format.Column, mappedTraits traits.Traits) traits.Traits {
	t := traits.New()
	t.Tag = structTags[formatName]
	t.Format = scanFormats[formatName]
	for _, c := range types {
		t.Add(c.Name, c.Unit, c.Encodings)
	}
	maps.Copy(t.Units, mappedTraits.Units)
	maps.Copy(t.Encodings, mappedTraits.Encodings)
	for name := range o.Fill {
		t.Filled[name] = true
	}
	for name := range o.FillText {
		t.FilledText[name] = true
	}
	return t
}

// setTraits initializes t.traits, the metadata attached to every batch, for a table opened from files.
func (t *Table) setTraits(path string, found *discover.Found, opts Options) {
	rows := cache.PresentShards(t.rows)
	types, mappedTraits := cache.TypesOf(rows)
	t.traits = opts.buildTraits(sourceFormatName(found), types, mappedTraits)
	t.setColumnTraits(rows)
	if t.traits.Tag == "json" && opts.Nulls && len(opts.Columns)+len(opts.Matrices) == 0 {
		t.traits.HasKey = newHasKeyFunc(path, t.wholeOptions(opts))
	}
	if t.traits.Tag == "csv" {
		t.traits.HasText = newHasTextFunc(path, t.wholeOptions(opts))
	}
}

// newHasTextFunc returns a function that reports whether the first rows of a CSV column contain any text. The result
// for each column is computed on first use and cached.
func newHasTextFunc(path string, opts Options) func(string) bool {
	hasText := func(column string) bool {
		if disk.IsPipe(path) {
			return false
		}
		stream, err := OpenStream(path, Options{
			Columns: []string{column},
			Types:   map[string]string{column: "string"},
			Nulls:   true,
			Format:  opts.Format,
			CSV:     opts.CSV,
			Split:   opts.Split,
			Config:  opts.Config,
			SkipBad: opts.SkipBad,
			Skipped: func(error) {}, // the table has already reported these rows
			Cache:   opts.Cache,
			Context: opts.Context,
			Warn:    opts.Warn,
		})
		if err != nil {
			fault.WarnIfUnchecked(opts.Warn, fmt.Sprintf("whether column %q contains text", column), err)
			return true // assume that there is text, so that the caller rejects the column
		}
		defer stream.Close()
		lengths, err := stream.head.Lengths(column)
		return err != nil || slices.ContainsFunc(lengths, func(n int) bool { return n > 0 })
	}
	var known sync.Map
	return func(column string) bool {
		answer, _ := known.LoadOrStore(column, sync.OnceValue(func() bool { return hasText(column) }))
		return answer.(func() bool)()
	}
}

// newHasKeyFunc returns a function that reports whether the first rows of a JSON dataset contain a given top-level
// key, ignoring case. The function returns false if the files cannot be read again.
func newHasKeyFunc(path string, opts Options) func(string) bool {
	keys := sync.OnceValue(func() []Column {
		if disk.IsPipe(path) {
			return nil
		}
		stream, err := OpenStream(path, opts.ForDeclaredTypes())
		if err != nil {
			return nil
		}
		defer stream.Close()
		if stream.head == nil {
			return nil
		}
		return stream.head.columns
	})
	return func(name string) bool {
		return slices.ContainsFunc(keys(), func(key Column) bool { return strings.EqualFold(key.Name, name) })
	}
}

// setColumnTraits records in t.traits which columns make up each matrix, and which columns contain booleans.
func (t *Table) setColumnTraits(rows mapped.Reader) {
	t.traits.Members = map[string][]string{}
	for _, c := range rows.Columns() {
		if c.Members != nil {
			t.traits.Members[c.Name] = c.Members
		}
		if c.Kind == "bool" || c.HasBoolMember {
			t.traits.Booleans = append(t.traits.Booleans, c.Name)
		}
	}
}

// TimeUnits returns the unit of each date, time or duration column, keyed by the column's name in the files.
// The unit of a date is one day.
func (s *Stream) TimeUnits() map[string]time.Duration { return format.TimeUnits(s.inner.Types()) }
