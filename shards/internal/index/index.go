// Package index reads and writes the file that shardfeed index makes.
//
// The file is a stored format. docs/reference/stored-formats.md has its framing and an example. The
// comments of [Index] and of its members' types define the JSON fields. Readers ignore unknown fields.
package index

import (
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/histogram"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Index describes a data set, so that it opens without touching its files.
type Index struct {
	Format string `json:"format"`
	// Made is a hash of the listing and the options. It tells a repeated part of the job that the
	// index is complete.
	Made     string           `json:"made"`
	Options  Options          `json:"options"`
	Files    source.Inventory `json:"files"`
	Groups   format.Groups    `json:"groups"`
	Flat     View             `json:"flat"`               // the table for batches
	Whole    *View            `json:"whole,omitempty"`    // the table for Python's rows; nil if it is the same
	Warnings []string         `json:"warnings,omitempty"` // repeated when the index is opened
	// Numbering has the warnings about shards with names such as train-00001-of-00005, which are repeated too. It
	// is empty if those names are consistent. It is nil if there are none, and in indexes of v0.6.0 and before.
	Numbering []string `json:"numbering,omitzero"`

	// Lengths has the histograms of Flat.Shards for Encode, or is nil: see ReadLengths.
	Lengths     []histogram.Shard `json:"-"`
	lengthsSize int64

	// Read sets these.
	File    source.File     `json:"-"` // the index itself
	Sum     string          `json:"-"` // its SHA-256
	Located *source.Located `json:"-"`
}

// Options are the reading options that decide the rows, with the names of classes and categories.
type Options struct {
	format.Options
	NoClasses  bool                `json:"no_classes,omitempty"` // whether Classes is empty, and not nil
	Split      string              `json:"split,omitempty"`
	Config     string              `json:"config,omitempty"`
	SkipBad    int                 `json:"skip_bad,omitempty"`
	Categories map[string][]string `json:"categories,omitempty"`
	Missing    map[string]string   `json:"missing,omitempty"`
}

// View is the table that the files make, with flat columns or with whole values.
type View struct {
	Columns []format.Stored `json:"columns"`
	Plan    *format.Plan    `json:"plan,omitempty"`
	Shards  []int           `json:"shards"`          // the rows of each shard
	Units   []int           `json:"units,omitempty"` // the rows of each unit; nil if the units are the shards
	Parts   Parts           `json:"parts"`
}

// Parts has an element in each list for each format.Part.
type Parts struct {
	Groups []int   `json:"groups"` // the number of its group in Index.Groups
	Rows   []int   `json:"rows"`
	Bytes  []int64 `json:"bytes"` // an estimate of its decoded size
}

// Listed returns the number of files without those that were found beside them.
func (x *Index) Listed() int { return len(x.Files.Names) - x.Files.Beside }

// check fails if the index contradicts itself.
func (x *Index) check() error {
	f := all.Named(x.Format)
	if f == nil {
		return fmt.Errorf("unknown data format %q", x.Format)
	}
	if err := x.Files.Check(); err != nil {
		return err
	} else if f.Folder && !x.Groups.All || x.Groups.All && x.Groups.Lists != nil {
		return fmt.Errorf("the index groups the data files in a way that format %q does not support", x.Format)
	}
	for _, list := range x.Groups.Lists {
		if len(list) == 0 || slices.Min(list) < 0 || slices.Max(list) >= x.Listed() {
			return errors.New("an entry in the index refers to no data files, or to a file that the index does not list")
		}
	}
	err := x.Flat.check(x.Groups.Len(x.Listed()))
	if err == nil && x.Whole != nil {
		err = x.Whole.check(x.Groups.Len(x.Listed()))
	}
	return err
}

func (v *View) check(groups int) error {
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
	case total(p.Rows) < 0 || total(p.Bytes) < 0 || total(p.Rows) != total(v.Shards), v.Units != nil && total(v.Units) != total(v.Shards):
		return errors.New("the row or byte counts in the index are inconsistent")
	}
	fields := make([]batch.Field, len(v.Columns))
	for i, c := range v.Columns {
		fields[i] = batch.Field{Name: fmt.Sprint(i), Type: c.Type, Shape: c.Shape}
		bytes := slices.Contains([]ipcfile.Kind{ipcfile.Text, ipcfile.Bytes, ipcfile.Image, ipcfile.JSON, ipcfile.Value}, c.Kind) && len(c.Shape) > 0
		if c.Unit < 0 || c.Kind != "" && c.Kind != ipcfile.Number && (c.Type != batch.Uint8 || c.Kind != ipcfile.Bool && !bytes) {
			return fmt.Errorf("column %q has an unknown type", c.Name)
		}
	}
	_, err := batch.NewLayout(fields, 1)
	return err
}

// total returns the sum of counts, or -1 if one is negative or the sum is too large.
func total[T int | int64](counts []T) (sum T) {
	for _, n := range counts {
		sum += n
		if n < 0 || sum < 0 || int64(sum) > 1<<60 {
			return -1
		}
	}
	return sum
}
