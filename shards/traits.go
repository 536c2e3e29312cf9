package shards

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
)

// Traits returns the batch.Batch.Traits of the table's batches.
func (t *Table) Traits() traits.Traits { return t.traits }

// Traits is like [Table.Traits].
func (s *Stream) Traits() traits.Traits { return s.model.traits }

// structTags has the tag that Go's writers of a format follow, by the format's name.
var structTags = map[string]string{"jsonl": "json", "parquet": "parquet", "csv": "csv"}

// scanFormats has the rule of batch.Scan for a format, by the format's name.
var scanFormats = map[string]traits.Format{
	"jsonl": traits.JSON, "csv": traits.CSV, "parquet": traits.Binary, "arrow": traits.Binary,
	"npy": traits.Binary, "npz": traits.Binary, "idx": traits.Binary,
}

// formatNameOf returns the name of the files' format, or "" for our own shards, whose columns record where they came from.
func formatNameOf(found *discover.Found) string {
	name := "arrow"
	if found.Index != nil {
		name = found.Index.Format
	} else if found.Format != nil {
		name = found.Format.Name
	}
	if scanFormats[name] == traits.Binary && areOwnShards(found) {
		return ""
	}
	return name
}

// ownShardName matches the names that writers and uploads give to shards.
var ownShardName = lazy.Regexp(`^part-\d{5,}(-\d{6,}-` + manifest.Token + `)?\.arrow$`)

// areOwnShards reports whether Arrow files were written by shardfeed. Nothing in a file tells, and an index or a pattern
// finds the files without their index.json, so their names count too.
func areOwnShards(found *discover.Found) bool {
	for _, index := range found.Indexes.ByDir {
		if index != nil {
			return true
		}
	}
	return ownShardName().MatchString(filepath.Base(firstFileOf(found)))
}

// traitsOf returns the traits of data in a format, with the types of its decoded columns and the traits of the others.
func (o Options) traitsOf(formatName string, types []format.Column, others traits.Traits) traits.Traits {
	t := traits.New()
	t.Tag = structTags[formatName]
	t.Format = scanFormats[formatName]
	for _, c := range types {
		t.Add(c.Name, c.Unit, c.Encodings)
	}
	maps.Copy(t.Units, others.Units)
	maps.Copy(t.Encodings, others.Encodings)
	for name := range o.Fill {
		t.Filled[name] = true
	}
	for name := range o.FillText {
		t.FilledText[name] = true
	}
	return t
}

// setTraits sets the traits of a table of files.
func (t *Table) setTraits(path string, found *discover.Found, opts Options) error {
	rows := t.rows
	if g, ok := rows.(*gapped); ok {
		rows = g.Reader
	}
	types, others, err := cache.TypesOf(rows)
	t.traits = opts.traitsOf(formatNameOf(found), types, others)
	t.setColumnTraits(rows)
	t.checkMatrix(path, types, opts.withDefaults())
	if t.traits.Tag == "json" && opts.Nulls && len(opts.Columns)+len(opts.Matrices) == 0 {
		t.traits.HasKey = keysOfHead(path, t.wholeOptions(opts))
	}
	if t.traits.Tag == "csv" {
		t.traits.HasText = textInHead(path, t.wholeOptions(opts))
	}
	return err
}

// textInHead returns traits.Traits.HasText.
func textInHead(path string, opts Options) func(string) bool {
	look := func(column string) bool {
		if isPipe(path) {
			return false
		}
		stream, err := OpenStream(path, Options{
			Columns: []string{column}, Types: map[string]string{column: "string"}, Nulls: true,
			CSV: opts.CSV, Split: opts.Split, Config: opts.Config, SkipBad: opts.SkipBad, Cache: opts.Cache, Context: opts.Context, Warn: opts.Warn,
		})
		if err != nil {
			return true // so that the caller refuses it
		}
		defer stream.Close()
		lengths, err := stream.head.Lengths(column)
		return err != nil || slices.ContainsFunc(lengths, func(n int) bool { return n > 0 })
	}
	var known sync.Map
	return func(column string) bool {
		answer, _ := known.LoadOrStore(column, sync.OnceValue(func() bool { return look(column) }))
		return answer.(func() bool)()
	}
}

// keysOfHead returns traits.Traits.HasKey. If the files can't be read again, they have no keys.
func keysOfHead(path string, whole Options) func(string) bool {
	keys := sync.OnceValue(func() []coltype.Type { return DeclaredInFiles(path, whole) })
	return func(name string) bool {
		return slices.ContainsFunc(keys(), func(key coltype.Type) bool { return strings.EqualFold(key.Name, name) })
	}
}
