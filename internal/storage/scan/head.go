package scan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Schema inference stops after the block of rows that reaches either of these limits.
const (
	headBytes  = 3 * format.BlockBytes / 4
	headBlocks = 3
)

// schemaSample accumulates column types and statistics from the first rows of a stream, for schema inference.
type schemaSample struct {
	types        []format.Column
	nonNullRows  map[string]int // number of non-null rows in each column
	rows, blocks int
	bytes        int
}

var errSampleComplete = errors.New("reading stopped early because enough rows were read to infer the column types")

// add adds the rows of b to the sample. It returns errSampleComplete once the sample is large enough.
func (v *schemaSample) add(b block) error {
	columns := slices.DeleteFunc(slices.Clone(b.columns), func(c format.Column) bool { return c.Name == "" && c.Kind == "" })
	v.types = decode.Merge(v.types, columns, format.Merge, b.path)
	for _, c := range columns {
		v.nonNullRows[c.Name] += c.Rows
		for _, null := range c.Null {
			if null {
				v.nonNullRows[c.Name]--
			}
		}
		v.bytes += len(c.Data)
	}
	v.rows += b.rows()
	v.blocks++
	if v.bytes >= headBytes || v.blocks >= headBlocks {
		return errSampleComplete
	}
	return nil
}

// readHead infers the stream's schema from the first non-empty unit, and returns the rows that it examined.
func (s *Stream) readHead() (*Window, error) {
	peekCtx := source.WithPeeking(s.ctx) // keeps the fetched bytes for later reads
	for i := range s.Units {
		u := &s.Units[i]
		sample, err := s.inferSchema(source.WithStreaming(peekCtx), u)
		if err != nil {
			return nil, err
		}
		if sample.rows == 0 {
			continue
		}
		if s.schema, err = s.buildSchema(sample, u); err != nil {
			return nil, err
		}
		scanner := s.Scan(peekCtx, []string{u.Name}, 0, Limit{Rows: sample.rows})
		defer scanner.Close()
		head, err := scanner.Next()
		s.schema.readOptions.Notes = note.Discard // other windows would repeat the head's warnings
		return head, err
	}
	return nil, fmt.Errorf("shards: %s has no rows that can be read; a stream requires at least one row", s.Path)
}

// inferSchema infers column types from the first rows of u. If a JSON field has inconsistent types, it marks the
// field to be kept as JSON text and reads the rows again, until no new such fields are found.
func (s *Stream) inferSchema(ctx context.Context, u *Unit) (*schemaSample, error) {
	jsonColumns := map[string]bool{}
	for column, name := range s.Declared {
		if name == "json" {
			jsonColumns[column] = true
		}
	}
	for {
		s.keepJSON(jsonColumns)
		sample, err := s.sampleUnit(ctx, u)
		if err != nil || !s.hasJSON || s.Index != nil {
			return sample, err
		}
		before := len(jsonColumns)
		jsonColumns = maps.Clone(jsonColumns)
		for _, name := range irregularColumns(sample.types) {
			jsonColumns[name] = true
		}
		if len(jsonColumns) == before {
			return sample, nil
		}
	}
}

// irregularColumns returns the names of the columns that must be kept as JSON text: those that already are JSON, have
// conflicting types, or are objects in only some rows.
func irregularColumns(types []format.Column) (names []string) {
	objects := map[string]bool{}
	for _, c := range types {
		for i := range len(c.Name) {
			if c.Name[i] == '.' {
				objects[c.Name[:i]] = true
			}
		}
	}
	for _, c := range types {
		isSometimesObject := objects[c.Name] && c.Kind != ""
		if c.Kind == ipcfile.JSON || c.Fault != "" || isSometimesObject {
			names = append(names, c.Name)
		}
	}
	return names
}

// keepJSON makes the decoder keep the given columns as JSON text, unless the user has selected fields nested inside
// them. Unselected fields are also kept as JSON, so that their types do not matter.
func (s *Stream) keepJSON(columns map[string]bool) {
	if s.Index != nil { // the index's format.Plan already decides this
		return
	}
	s.jsonColumns = columns
	wanted := s.set.Wanted
	s.set.Mode.StaysJSON = func(column string) bool {
		isNested := func(name string) bool { return strings.HasPrefix(name, column+".") }
		return (columns[column] || !wanted.Has(column)) && !slices.ContainsFunc(wanted, isNested)
	}
}

// sampleUnit reads the first blocks of u, and collects their column types. A decoding error after the first block is
// ignored here, and left for a Scanner to report.
func (s *Stream) sampleUnit(ctx context.Context, u *Unit) (*schemaSample, error) {
	v := &schemaSample{nonNullRows: map[string]int{}}
	err := s.readUnit(ctx, u.Name, 0, s.indexedTypes(), func(b block) error {
		for _, c := range b.columns {
			if c.Note != "" && s.set.Wanted.Has(c.Name) { // warn now: the note is not repeated once the column is kept as JSON
				s.notes.Warn(b.path + ": " + c.Note)
			}
		}
		return v.add(b)
	})
	_, isStorageErr := errors.AsType[storageError](err)
	hasUsableSample := v.rows > 0 && !isStorageErr && ctx.Err() == nil
	if err == nil || hasUsableSample && !errors.Is(err, format.ErrDoubt) {
		return v, nil
	}
	return v, s.skipRest(ctx, u.Name, 0, err)
}

// indexedTypes returns the column types recorded in the dataset's index, or nil if there is no index.
func (s *Stream) indexedTypes() []format.Column {
	if s.Index == nil {
		return nil
	}
	stored := cache.ViewOf(s.Index, s.set.Mode.Whole).Columns
	if s.set.FileNames {
		stored = format.WithFileName(stored)
	}
	types := format.FromStored(stored)
	for i, c := range types {
		if s.retyper.Categories[c.Name] != nil {
			types[i] = retype.AsText(c)
		}
	}
	return s.retyper.Columns(types)
}

// newSchema returns an empty schema with the stream's options. firstFile is the file that the types are inferred
// from.
func (s *Stream) newSchema(firstFile string) *streamSchema {
	h := &streamSchema{
		indexByName: map[string]int{}, firstFile: firstFile, wanted: s.set.Wanted,
		readOptions: s.Options.ReadOptions(s.Format), warn: s.notes.Warn,
	}
	h.whole = h.readOptions.Whole
	h.exact = s.Exact
	h.choice = s.set.Choice
	h.allowsMixedTypes = s.hasJSON
	h.indexByLowerName = sync.OnceValue(func() map[string]int {
		indices := map[string]int{}
		for i, c := range h.types {
			indices[strings.ToLower(c.Name)] = i
		}
		return indices
	})
	return h
}

// buildSchema builds the stream's schema from a sample of the first rows of u, the index (if any) and the user's
// options. It returns an error if a selected column is missing or unreadable.
func (s *Stream) buildSchema(sample *schemaSample, u *Unit) (*streamSchema, error) {
	s.Options.NoteFillCorrection(s.notes, s.Format)
	h := s.newSchema(u.path)
	h.firstFileColumns = slices.Clone(sample.types)
	keys, err := cache.FindKeys(s.ctx, s.notes, s.Path, s.Index, s.Options, sample.types)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	h.readOptions.Order = format.ColumnOrder(keys)
	types := s.indexedTypes()
	if types == nil {
		h.emptyInHead = map[string]bool{}
		for _, c := range sample.types {
			h.emptyInHead[c.Name] = sample.nonNullRows[c.Name] == 0
		}
		types = s.applyDeclaredTypes(sample.types, h.emptyInHead)
		inHead := len(sample.types)
		decode.MarkRespelled(types, func(yield func(string, []format.Column) bool) {
			_ = yield(u.path, types[:inHead]) && yield("Options.Types", types[inHead:])
		})
	}
	for _, c := range types {
		h.allNames = append(h.allNames, c.Name)
		if !h.wanted.Has(c.Name) {
			continue
		}
		if c.Fault != "" {
			return nil, columnError(c, u.path)
		}
		h.indexByName[c.Name] = len(h.types)
		h.types = append(h.types, c.Empty())
		h.required = append(h.required, s.Index == nil && !s.Exact && sample.nonNullRows[c.Name] == sample.rows && !s.isOptional(c.Name))
	}
	h.readOptions.Classes = retype.ClassNames(h.types, s.retyper.Categories)
	if h.whole && s.Format.ImageFolder && len(h.readOptions.Classes) > 0 {
		h.readOptions.ClassFolders = true
	}
	h.readOptions.ClassFolderColumns = format.FolderImageColumns(h.types)
	h.readOptions.OneLength = format.EqualLengthColumns(h.types)
	for i, c := range h.types {
		// lists in later files may have different lengths
		if len(c.Shape) > 0 && len(h.readOptions.Matrices) == 0 && h.readOptions.WantsLists(c.Name, c.OneLength) {
			h.types[i].Shape = append([]int{-1}, c.Shape[1:]...)
		}
	}
	if len(h.types) == 0 && h.wanted == nil {
		return nil, fmt.Errorf("shards: %s: %w", u.path, format.ErrNoValue)
	}
	for _, name := range h.readOptions.Columns {
		matchesName := func(column string) bool { return strings.HasPrefix(column+".", name+".") }
		if _, matrix := h.readOptions.Matrices[name]; !matrix && !slices.ContainsFunc(h.allNames, matchesName) {
			return nil, fault.Optionf("shards: Options.Columns: the first rows of %s have no column %q (available "+
				"columns: %q); if the column appears only in later rows, specify its type in Options.Types (%s)",
				u.path, name, h.allNames[:min(len(h.allNames), 50)], h.typeNames())
		}
	}
	if err := h.readOptions.CheckHashedColumns(h.allNames, h.wanted == nil); err != nil {
		return nil, err
	}
	if len(h.types) == 0 {
		return nil, fault.Optionf("shards: Options.Matrices: the first rows of %s have none of the columns %v "+
			"(available columns: %q)", u.path, h.wanted, h.allNames[:min(len(h.allNames), 50)])
	}
	return h, nil
}

// isOptional reports whether the user expects a column to be missing in some files.
func (s *Stream) isOptional(column string) bool {
	_, declared := declarableTypes[s.Declared[column]]
	_, number := s.Options.Read.Fill[column]
	_, text := s.Options.Read.FillText[column]
	return declared || number || text || slices.Contains(s.Options.Read.Optional, column)
}

// declarableTypes maps the type names allowed in Options.Types to column types.
var declarableTypes = map[string]format.Column{
	"bool":    {Column: batch.Column{Field: batch.Field{Type: batch.Uint8}}, Kind: ipcfile.Bool},
	"int64":   format.NumberColumn("", batch.Int64),
	"uint64":  format.NumberColumn("", batch.Uint64),
	"float64": format.NumberColumn("", batch.Float64),
	"string":  format.BytesColumn("", ipcfile.Text),
	"json":    format.BytesColumn("", ipcfile.JSON),
}

// checkDeclaredTypes returns an error if Options.Types contains an unknown type name.
func (s *Stream) checkDeclaredTypes() error {
	for _, column := range slices.Sorted(maps.Keys(s.Declared)) {
		name := s.Declared[column]
		if _, ok := declarableTypes[name]; !ok && name != "category" {
			return fault.Optionf("shards: Options.Types: column %q has unknown type %q; "+
				"use bool, int64, uint64, float64, string, category, hash:N, time[UNIT], or json for JSON objects and lists", column, name)
		}
	}
	return nil
}

// typeNames returns the type names that error messages suggest for Options.Types.
func (h *streamSchema) typeNames() string {
	if h.allowsMixedTypes {
		return "bool, int64, float64, string, or json for objects and lists"
	}
	return "bool, int64, float64 or string"
}

// applyDeclaredTypes applies Options.Types to the inferred column types. It overrides scalar numeric columns and
// all-null columns, and appends declared columns that are missing.
func (s *Stream) applyDeclaredTypes(types []format.Column, isEmpty map[string]bool) []format.Column {
	for _, name := range slices.Sorted(maps.Keys(s.Declared)) {
		to, ok := declarableTypes[s.Declared[name]]
		if !ok || s.retyper.Categories[name] != nil {
			continue
		}
		to.Name = name
		i := slices.IndexFunc(types, func(c format.Column) bool { return c.Name == name })
		if i < 0 {
			types = append(types, to)
			continue
		}
		c := types[i]
		numbers := c.Kind == ipcfile.Number && to.Kind == ipcfile.Number && len(c.Shape) == 0 && c.WithoutLooseUnit().Unit == 0 && c.Classes == nil
		if numbers || c.Fault == "" && (c.Kind == "" || isEmpty[name] && len(c.Shape) == 0) {
			to.Path, to.Index = c.Path, c.Index
			types[i] = to
		}
	}
	return types
}
