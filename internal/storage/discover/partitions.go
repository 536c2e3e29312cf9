package discover

import (
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// partitionTypes returns format.Options.PartitionTypes for the files that are read. inAllSplits also has the files of
// the other splits, so that an ID is text even in a split that lacks the zero-padded ones.
func (s *search) partitionTypes(read, inAllSplits []source.File) map[string]string {
	if !slices.ContainsFunc(read, func(f source.File) bool { return strings.Contains(f.Name, "=") }) {
		return nil
	}
	declared := map[string]string{}
	if s.skipsLogs {
		declared = s.recorder.previous.declaredTypes
	} else if len(s.tables) > 0 {
		sorted := source.Sorted(read)
		for _, t := range s.tables {
			t.AddPartitionTypes(declared, sorted)
		}
	}
	s.recorder.declaredTypes = declared
	requested := map[string]string{} // a copy, because the recorded types must not depend on the options
	maps.Copy(requested, declared)
	for column, typ := range s.Format.Types {
		if typ == "string" {
			requested[column] = typ
		}
	}
	types := format.ChoosePartitionTypes(read, inAllSplits, requested)
	for column, typ := range types {
		if typ == "string" && s.Format.Types[column] == "int64" {
			delete(types, column)
		}
	}
	if len(types) == 0 {
		return nil
	}
	return types
}
