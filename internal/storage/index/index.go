// Package index reads and writes index files, which the shardfeed index command creates. An index records a dataset's
// files, columns and row counts.
//
// An index has up to two views of the data. In the flat view, nested columns are flattened for batching. In the whole
// view, they are kept intact, as Python's rows need them.
//
// The file format is persistent. See docs/reference/stored-formats.md for its framing and an example. The JSON fields
// are documented on [Index] and the types that it contains. Readers ignore unknown fields.
package index

import (
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Index describes a dataset, so that it can be opened without accessing its data files.
type Index struct {
	Format string `json:"format"`
	// NullsRevision is the result of csv.NullsRevision when the index was built.
	NullsRevision int `json:"nulls_revision,omitempty"`
	// SeparatorRevision is the result of csv.SeparatorRevision when the index was built.
	SeparatorRevision int `json:"separator_revision,omitempty"`
	// SelectionRevision is 1 if doubts about the choice of files were errors when the index was built.
	SelectionRevision int `json:"selection_revision,omitempty"`
	// Corrections lists the corrections that affect the selection of files or labels. See package correction.
	Corrections []string `json:"corrections,omitempty"`
	// InputsKey is a hash of the file listing and the options. If part of an indexing job is rerun, it uses this hash
	// to detect that the index is already complete.
	InputsKey string           `json:"made"`
	Options   Options          `json:"options"`
	Files     source.Inventory `json:"files"`
	Groups    format.Groups    `json:"groups"`
	Flat      View             `json:"flat"`               // nested columns flattened, for batches
	Whole     *View            `json:"whole,omitempty"`    // nested columns intact, for Python rows; nil if equal to Flat
	Warnings  []note.Note      `json:"warnings,omitempty"` // emitted again whenever the index is opened
	retiredFields

	// Lengths contains the sequence length histograms for Encode to write, one per shard in Flat, or nil. Use
	// ReadLengths to read them back.
	Lengths     []histogram.Shard `json:"-"`
	lengthsSize int64

	Outdated Outdated `json:"-"` // set when the index is decoded

	// The following fields are set by Read.
	File    source.File     `json:"-"` // the index file
	Sum     string          `json:"-"` // the SHA-256 of the compressed JSON
	Located *source.Locator `json:"-"`
}

// Options contains the read options that affect the dataset's rows, including the class and category names.
type Options struct {
	format.Options
	NoClasses  bool                `json:"no_classes,omitempty"` // distinguishes an empty Classes from nil
	Split      string              `json:"split,omitempty"`
	Config     string              `json:"config,omitempty"`
	SkipBad    int                 `json:"skip_bad,omitempty"`
	Categories map[string][]string `json:"categories,omitempty"`
	Missing    map[string]string   `json:"missing,omitempty"`
}

// View describes the columns and row layout of a dataset, with nested columns either flattened or intact.
type View struct {
	Columns []format.Stored `json:"columns"`
	Plan    *format.Plan    `json:"plan,omitempty"`
	Shards  []int           `json:"shards"`          // the row count of each shard
	Units   []int           `json:"units,omitempty"` // the row count of each unit; nil if equal to Shards
	Parts   Parts           `json:"parts"`
}

// Parts describes a dataset's parts as parallel slices, with one element per format.Part.
type Parts struct {
	Groups []int   `json:"groups"` // the index of each part's file group in Index.Groups
	Rows   []int   `json:"rows"`
	Bytes  []int64 `json:"bytes"` // the estimated decoded size of each part
}

// NumListed returns the number of files that came from the dataset's listing. It excludes sidecar files that were
// discovered while reading.
func (x *Index) NumListed() int { return len(x.Files.Names) - x.Files.NumSiblings }

// validate returns an error if the index is internally inconsistent.
func (x *Index) validate() error {
	f := all.Lookup(x.Format)
	if f == nil {
		return fmt.Errorf("unknown data format %q", x.Format)
	}
	if err := x.Files.Check(); err != nil {
		return err
	}
	isDividedFolder := f.Folder && !x.Groups.All
	hasConflictingGroups := x.Groups.All && x.Groups.Lists != nil
	if isDividedFolder || hasConflictingGroups {
		return fmt.Errorf("the index groups the data files in a way that format %q does not support", x.Format)
	}
	for _, list := range x.Groups.Lists {
		if len(list) == 0 || slices.Min(list) < 0 || slices.Max(list) >= x.NumListed() {
			return errors.New("an entry in the index refers to no data files, or to a file that the index does not list")
		}
	}
	err := x.Flat.validate(x.Groups.Len(x.NumListed()))
	if err == nil && x.Whole != nil {
		err = x.Whole.validate(x.Groups.Len(x.NumListed()))
	}
	return err
}

func (v *View) validate(groups int) error {
	p, n := v.Parts, len(v.Parts.Groups)
	switch {
	case n == 0 || len(v.Columns) == 0 || len(v.Shards) == 0:
		return fmt.Errorf("the index must list at least one data entry, one column and one shard, "+
			"but it lists %d entries, %d columns and %d shards",
			n, len(v.Columns), len(v.Shards))
	case len(p.Rows) != n || len(p.Bytes) != n:
		return fmt.Errorf("the index has %d row counts and %d byte counts, expected %d of each", len(p.Rows), len(p.Bytes), n)
	case !slices.IsSorted(p.Groups) || p.Groups[0] < 0 || p.Groups[n-1] >= groups:
		return fmt.Errorf("the index refers to its data files out of order, or by a number outside the range [0, %d)", groups)
	case checkedSum(p.Rows) < 0 || checkedSum(p.Bytes) < 0 || checkedSum(p.Rows) != checkedSum(v.Shards),
		v.Units != nil && checkedSum(v.Units) != checkedSum(v.Shards):
		return errors.New("the row or byte counts in the index are inconsistent")
	}
	fields := make([]batch.Field, len(v.Columns))
	for i, c := range v.Columns {
		fields[i] = batch.Field{Name: fmt.Sprint(i), Type: c.Type, Shape: c.Shape}
		bytes := slices.Contains([]ipcfile.Kind{ipcfile.Text, ipcfile.Bytes, ipcfile.Image, ipcfile.JSON, ipcfile.Value}, c.Kind) && len(c.Shape) > 0
		allowsAnyType := c.Kind == "" || c.Kind == ipcfile.Number
		isByteEncoded := c.Type == batch.Uint8 && (c.Kind == ipcfile.Bool || bytes)
		hasValidType := allowsAnyType || isByteEncoded
		if c.Unit < 0 || !hasValidType {
			return fmt.Errorf("column %q has an unknown type", c.Name)
		}
	}
	_, err := batch.NewLayout(fields, 1)
	return err
}

// checkedSum returns the sum of counts, or -1 if any count is negative or the sum is too large.
func checkedSum[T int | int64](counts []T) (sum T) {
	for _, n := range counts {
		sum += n
		if n < 0 || sum < 0 || int64(sum) > 1<<60 {
			return -1
		}
	}
	return sum
}
