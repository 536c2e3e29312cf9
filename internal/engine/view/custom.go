package view

import (
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/rows/timeunit"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file opens custom data: a user's implementation of pipeline.Data. It wraps the data in a customSource, which
// validates its batches, and in a customTable, so that all operations can treat it like one local file.

// OpenCustom wraps a custom dataset that has the given number of rows. It reads nothing; the columns are discovered
// when an operation first needs them. identity is a result of CustomIdentity.
func OpenCustom(name string, data Data, identity any, rows int, opts storage.Options, mode ReadMode, limit ReadLimit) (*Set, error) {
	if opts.Whole || len(opts.Matrices) > 0 {
		return nil, fault.Optionf("pipeline: %s: Options.Whole and Options.Matrices are not supported for custom "+
			"datasets; remove them from Config (to use them for other sources, pass them to Files)", name)
	}
	source := &customSource{
		name:           name,
		identity:       identity,
		data:           data,
		rows:           rows,
		isPacked:       mode.isPacked(),
		limit:          limit,
		unmeasuredRows: map[int]bool{},
	}
	source.shardsTable, _ = data.(*storage.Table)
	// The data may be an open shards.Table, to which some options can no longer be applied. With packing, skip that
	// check, because Options.Fill then also declares the columns that documents may omit.
	if source.shardsTable != nil && !source.isPacked {
		if err := checkOptionsForOpenTable(name, source.shardsTable, opts); err != nil {
			return nil, err
		}
	}
	t := &sourceTable{name: name, opts: opts, readMode: mode, open: source.open}
	// Direct asks a table to pad and allocate the final batches itself. Custom data cannot, so the Reader copies its
	// rows.
	if mode == Direct {
		t.readMode = Copied
		t.isStandalone = true // not mixed, packed or bucketed
	}
	t.Table = &customTable{customSource: source}
	t.lengthReader = t.Table
	return t.newSet(), nil
}

// checkOptionsForOpenTable returns an error if Options.Fill or Options.Types would change the values of t. These
// options cannot be applied to a table that is already open.
func checkOptionsForOpenTable(name string, t *storage.Table, opts storage.Options) error {
	const advice = "set the option when you call records.Open or shards.Open instead"
	nullCounts := t.Nulls()
	alreadyFilled := t.Traits().Filled
	for i, c := range t.Columns() {
		isFillable := c.Kind == "number" || c.Kind == "bool"
		wantsFill := isFillable && keep.HasFillValue(c.Name, opts)
		hasNulls := nullCounts != nil && nullCounts[i] > 0
		isFilled := alreadyFilled[c.Name] || alreadyFilled["*"] // "*" stands for all columns
		if wantsFill && hasNulls && !isFilled {
			return fault.Optionf("pipeline: %s: cannot fill the %d nulls in column %q: Config.Fill does not apply to "+
				"a table that is already open; "+advice, name, nullCounts[i], c.Name)
		}
		actual, wanted := typeName(t, c), opts.Types[c.Name]
		if unit, _ := timeunit.ParseType(wanted); unit > 0 && t.Traits().Units[c.Name] > 0 { // an invalid type differs from actual
			actual, wanted = timeunit.TypeName(t.Traits().Units[c.Name]), timeunit.TypeName(unit)
		}
		if wanted != "" && wanted != actual {
			return fault.Optionf("pipeline: %s: cannot convert column %q from %s to %s: Config.Types does not apply to "+
				"a table that is already open; "+advice, name, c.Name, actual, wanted)
		}
	}
	return nil
}

// typeName returns the type of column c as it would be written in Options.Types, such as "int64" or "category".
func typeName(t *storage.Table, c storage.Column) string {
	switch {
	case t.Categories()[c.Name] != nil:
		return "category"
	case t.Traits().Encodings[c.Name].Hash() != "":
		return t.Traits().Encodings[c.Name].Hash()
	case c.Kind == "number":
		return c.Type.String()
	}
	return c.Kind
}

// isCustom reports whether t wraps a user-implemented dataset that was opened with OpenCustom.
func (t *sourceTable) isCustom() bool { return t.customSource() != nil }

// customSource returns the user-implemented dataset that t wraps, or nil if t was not opened with OpenCustom.
func (t *sourceTable) customSource() *customSource {
	if custom, ok := t.Table.(*customTable); ok {
		return custom.customSource
	}
	return nil
}

// CustomReadTime returns the total time spent reading batches from datasets opened with OpenCustom.
func (s *Set) CustomReadTime() (sum time.Duration) {
	for _, t := range s.tables() {
		if t.isCustom() {
			sum += t.customSource().readTime.Sum()
		}
	}
	return sum
}
