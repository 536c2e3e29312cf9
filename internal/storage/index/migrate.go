package index

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
)

// retiredFields contains the fields that only v0.12 and earlier have stored.
type retiredFields struct {
	// Numbering and FileWarnings contain warnings about missing or stale shards, and about other doubtful files. Later
	// releases refuse such files.
	Numbering    []string `json:"numbering,omitzero"`
	FileWarnings []string `json:"file_warnings,omitempty"`
}

// Outdated describes how an index of an earlier release differs from one that would be built today. It is zero for a
// new index.
type Outdated struct {
	// IsUnchecked indicates that the index was built before doubts about its files and rows were errors, by v0.12 or earlier.
	IsUnchecked bool
	FileDoubts  []string // the doubts about files that such an index has stored as warnings
	// OptionWarnings describes the stored options that had the wrong effect when the index was built.
	OptionWarnings []string
}

// migrate converts a decoded index to today's form, and records in x.Outdated what cannot be converted.
func (x *Index) migrate() {
	x.Outdated.IsUnchecked = x.SelectionRevision == 0
	x.Outdated.FileDoubts = slices.Concat(x.Numbering, x.FileWarnings)
	if f := all.Lookup(x.Format); f.Takes&format.TakesCSV != 0 || f.Folder || f.ZippedFolder { // a folder may have CSV metadata
		x.Outdated.OptionWarnings = x.misreadCSVOptions()
	}
	if csv.IsDict(x.Options.CSV["na_values"]) { // v0.10 and earlier stored a dict, and ignored it
		delete(x.Options.CSV, "na_values")
	}
}

// misreadCSVOptions returns a warning for each CSV option that the release which built x applied wrongly.
func (x *Index) misreadCSVOptions() (warnings []string) {
	stored := x.Options.CSV
	if x.NullsRevision == 0 && csv.WereNullsMisread(stored) {
		warnings = append(warnings, fmt.Sprintf("the index was built by an earlier release that misread na_values=%s, "+
			"so column types, categories and nulls may be wrong; rebuild the index", stored["na_values"]))
	}
	if x.SeparatorRevision < csv.SeparatorRevision(stored) {
		warnings = append(warnings, fmt.Sprintf("the index was built by an earlier release in which sep=%s did not split at tabs, "+
			"so its columns are wrong if the files contain tabs; rebuild the index", stored["sep"]))
	}
	return warnings
}
