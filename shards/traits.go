package shards

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// Traits returns the batch.Batch.Traits of the table's batches.
func (t *Table) Traits() traits.Traits { return t.traits }

// Traits is like [Table.Traits].
func (s *Stream) Traits() traits.Traits { return s.model.traits }

// structTags has the tag that Go's writers of a format follow, by the format's name.
var structTags = map[string]string{"jsonl": "json", "parquet": "parquet", "csv": "csv"}

// traitsOf returns the traits of data in a format, with the types of its decoded columns and the units of the others.
func (o Options) traitsOf(formatName string, types []format.Column, units map[string]time.Duration) traits.Traits {
	t := traits.Traits{Tag: structTags[formatName], Units: format.TimeUnits(types), Encodings: map[string]traits.Encodings{}, Filled: map[string]bool{}}
	maps.Copy(t.Units, units)
	for _, c := range types {
		if c.Encodings != nil {
			t.Encodings[c.Name] = c.Encodings
		}
	}
	for name := range o.Fill {
		t.Filled[name] = true
	}
	for name := range o.FillText {
		t.Filled[name] = true
	}
	return t
}

// setTraits sets the traits of a table of files.
func (t *Table) setTraits(path string, found *discover.Found, opts Options) error {
	rows := t.rows
	if g, ok := rows.(*gapped); ok {
		rows = g.Reader
	}
	name := ""
	if found.Index != nil {
		name = found.Index.Format
	} else if found.Format != nil {
		name = found.Format.Name
	}
	types, units, err := cache.TypesOf(rows)
	t.traits = opts.traitsOf(name, types, units)
	if t.traits.Tag == "json" && opts.Nulls && len(opts.Columns)+len(opts.Matrices) == 0 {
		t.traits.HasKey = keysOfHead(path, t.wholeOptions(opts))
	}
	return err
}

// keysOfHead returns traits.Traits.HasKey. If the files can't be read again, they have no keys.
func keysOfHead(path string, whole Options) func(string) bool {
	keys := sync.OnceValue(func() []coltype.Type { return DeclaredInFiles(path, whole) })
	return func(name string) bool {
		return slices.ContainsFunc(keys(), func(key coltype.Type) bool { return strings.EqualFold(key.Name, name) })
	}
}
