package view

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	rowtraits "github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/pipeline/internal/orderedopen"
	"github.com/shardfeed/shardfeed/shards"
)

// This file adapts custom data (a user's implementation of pipeline.Data, called "own data" here) to the Table
// interface, so that all operations can treat it like one local file.

// OpenOwn returns a set with rows 0 to rows-1 of custom data. It does not read anything yet: see
// Set.discoverOwnColumns. The Reader always copies these rows, so it also takes care of padding and allocation.
func OpenOwn(name string, data Data, rows int, opts shards.Options, use Use) (*Set, error) {
	if opts.Whole || len(opts.Matrices) > 0 {
		return nil, fault.Optionf("pipeline: %s: Options.Whole and Options.Matrices are not supported for custom "+
			"datasets; pass them to Files instead of setting them in Config", name)
	}
	source := &ownSource{name: name, data: data, rows: rows, isPacked: use.packs(), unmeasured: map[int]bool{}}
	source.opened, _ = data.(*shards.Table)
	if source.opened != nil && !source.isPacked { // packing has its own use for Options.Fill
		if err := checkOpenOptions(name, source.opened, opts); err != nil {
			return nil, err
		}
	}
	t := &table{name: name, opts: opts, use: use, open: source.open}
	// With Direct, a table would pad and allocate the final batches itself. Custom data cannot do that, so the Reader
	// copies its rows. t.alone records that they are nevertheless not mixed, packed or bucketed.
	if use == Direct {
		t.use = Copied
		t.alone = true
	}
	t.Table = &ownTable{ownSource: source}
	t.lengths = t.Table
	return t.set(), nil
}

// checkOpenOptions fails if Options.Fill or Options.Types would change the values of t. These options cannot be
// applied to a table that is already open.
func checkOpenOptions(name string, t *shards.Table, opts shards.Options) error {
	const advice = "pass that option to records.Open or shards.Open instead"
	nulls := t.Nulls()
	filled := t.Traits().Filled
	_, fillsAll := opts.Fill["*"]
	for i, c := range t.Columns() {
		_, isNamed := opts.Fill[c.Name]
		wantsFill := (isNamed || fillsAll) && (c.Kind == "number" || c.Kind == "bool")
		isFilled := filled[c.Name] || filled["*"]
		hasUnfilledNulls := nulls != nil && nulls[i] > 0 && !isFilled
		if wantsFill && hasUnfilledNulls {
			return fault.Optionf("pipeline: %s: Config.Fill cannot fill the %d nulls of column %q because the dataset is a shards.Table that is "+
				"already open; %s", name, nulls[i], c.Name, advice)
		}
		actual := c.Kind
		if t.Categories()[c.Name] != nil {
			actual = "category"
		} else if c.Kind == "number" {
			actual = c.Type.String()
		}
		if wanted := opts.Types[c.Name]; wanted != "" && wanted != actual {
			return fault.Optionf("pipeline: %s: Config.Types cannot change column %q from %s to %s because the dataset is a shards.Table that "+
				"is already open; %s", name, c.Name, actual, wanted, advice)
		}
	}
	return nil
}

// ownSource reads the program's data, and checks its batches.
type ownSource struct {
	name       string
	data       Data
	opened     *shards.Table // data itself if it is a *shards.Table, and otherwise nil
	rows       int
	fields     []batch.Field // the fields that every batch must have
	kinds      []string      // the kind of each field, such as "string", or "" if unknown
	traits     rowtraits.Traits
	isPacked   bool         // whether the data is packed; text is then treated as plain bytes
	first      []int        // the first selected rows, which are sampled to inspect the columns
	reading    timing.Clock // the time that batches have spent in Read
	bucketedBy string       // the column of lists or numbers that Bucket has measured, or ""

	mu         sync.Mutex
	unmeasured map[int]bool // the rows that failed while their length was measured
}

// isBadRow reports whether err is a permanent failure of a single row, and returns its SampleError.
func isBadRow(err error) (*batch.SampleError, bool) {
	bad, ok := errors.AsType[*batch.SampleError](err)
	return bad, ok && !fault.IsPassing(err) && !errors.Is(err, context.Canceled)
}

// discoverOwnColumns determines the columns of all custom data in the set, unless they are already known. It is
// deferred until an operation needs the columns, so that it can read selected rows. Unselected rows may not be
// readable.
func (s *Set) discoverOwnColumns() error {
	needsNoColumns := func(t *table) bool { return !t.isOwn() || t.ownSource().fields != nil }
	tables := slices.DeleteFunc(s.tables(), needsNoColumns)
	if len(tables) == 0 {
		return nil
	}
	if s.children != nil {
		// Describe the children of a join in parallel.
		return orderedopen.Each(context.Background(), len(s.children), func(_ context.Context, i int) error { return s.children[i].discoverOwnColumns() })
	}
	s.recordFirstRows(len(tables))
	for _, t := range tables {
		if err := t.ownSource().findFields(t.opts); err != nil {
			return err
		}
		described, err := t.open(t.opts)
		if err != nil {
			return err
		}
		t.Table, t.lengths = described, described
	}
	return nil
}

// recordFirstRows appends the first rows that s selects to ownSource.first of their tables. Each table gets at most
// optionalSearchRows rows, the limit for inspecting columns. It stops early once tableCount tables are full.
func (s *Set) recordFirstRows(tableCount int) {
	fixed := s.Fixed() // s itself or, if s is weighted, the samples that it draws for one epoch
	// A weighted epoch (fixed.n samples) may be far longer than the data (s.n rows), so look only at its start.
	end := min(fixed.n, max(s.n, optionalSearchRows))
	fullTables := 0
	for sample := 0; sample < end && fullTables < tableCount; sample++ {
		leaf, row := fixed.find(sample)
		if source := leaf.table.ownSource(); source != nil && len(source.first) < optionalSearchRows {
			source.first = append(source.first, row)
			if len(source.first) == optionalSearchRows {
				fullTables++
			}
		}
	}
}

// findFields determines the columns from the first readable selected row. If there is none, it falls back to the
// first rows of the data.
func (s *ownSource) findFields(opts shards.Options) error {
	// Try one more row than may be bad. With SkipBad 2, these are 3 selected rows, and then rows 0, 1 and 2.
	tries := min(max(0, opts.SkipBad), s.rows-1, optionalSearchRows) + 1
	rows := slices.Concat(s.first[:min(tries, len(s.first))], rowRange(0, tries))
	if len(s.first) == 0 { // no row is selected, but the columns must still be compared with the other sources
		s.first = rowRange(0, min(s.rows, 1024))
	}
	var firstErr error
	for i := 0; ; i++ {
		var step batch.Step
		if i < len(rows) { // empty data has no rows to try, and is read once with an empty step
			step.Samples = rows[i : i+1]
		}
		b, err := s.read(opts.Context, step)
		if err == nil {
			s.recordFields(b, opts)
			b.Release()
			return nil
		}
		if _, bad := isBadRow(err); !bad {
			return err
		}
		firstErr = cmp.Or(firstErr, err)
		if i+1 >= len(rows) {
			return fmt.Errorf("pipeline: failed to determine the columns of the dataset: %w", firstErr)
		}
	}
}

// recordFields stores the fields, kinds and traits of b as those of all batches.
func (s *ownSource) recordFields(b *batch.Batch, opts shards.Options) {
	s.fields = append([]batch.Field{}, b.Layout.Fields()...) // never nil, which would mean "not known yet"
	for _, f := range s.fields {
		kind := b.Kinds[f.Name]
		if b.Column(f.Name).Bool {
			kind = "bool"
		} else if s.isPacked || kind == "image" { // open restores "image" if the data is a *shards.Table
			kind = ""
		}
		s.kinds = append(s.kinds, kind)
	}
	s.traits = b.Traits
	s.traits.Unnumbered = false // check has verified the sample numbers
	if len(opts.Columns) > 0 {  // HasKey implies that JSON keys without a column are empty, but unselected ones may not be
		s.traits.HasKey = nil
	}
}

// rowRange returns the numbers from first to end-1.
func rowRange(first, end int) []int {
	rows := make([]int, end-first)
	for i := range rows {
		rows[i] = first + i
	}
	return rows
}

// nameRows names some rows in a message.
func (s *ownSource) nameRows(rows ...int) string {
	const most = 32
	switch {
	case len(rows) == 1:
		return fmt.Sprintf("row %d of %s", rows[0], s.name)
	case len(rows) > most:
		return fmt.Sprintf("rows %v and %d more of %s", rows[:most], len(rows)-most, s.name)
	}
	return fmt.Sprintf("rows %v of %s", rows, s.name)
}

// read returns a batch with exactly the samples of the step, and the same columns as all others.
func (s *ownSource) read(ctx context.Context, step batch.Step) (b *batch.Batch, err error) {
	defer func() { // the user could not recover from a panic on one of our goroutines
		if p := recover(); p != nil {
			b = nil
			err = fmt.Errorf("pipeline: %s: Data.Read panicked: %v\n%s", s.nameRows(step.Samples...), p, debug.Stack())
		}
	}()
	stepCopy := step
	stepCopy.Samples = slices.Clone(step.Samples)
	b, err = s.data.Read(ctx, stepCopy)
	bad, isSample := errors.AsType[*batch.SampleError](err)
	switch {
	case isLost(err): // hide the LostError, whose table and row numbers are unknown to the Reader
		return nil, fmt.Errorf("pipeline: %s: %w", s.name, fault.Opaque(err))
	case isSample: // put the row number in the message, because callers translate Sample
		if err == error(bad) { // avoid nesting one SampleError directly in another
			err = bad.Err
		}
		return nil, &batch.SampleError{Sample: bad.Sample, Err: fmt.Errorf("%s: %w", s.nameRows(bad.Sample), err)}
	case err != nil && err == ctx.Err():
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("pipeline: failed to read %s: %w", s.nameRows(step.Samples...), err)
	case b == nil:
		return nil, fmt.Errorf("pipeline: %s: Data.Read returned no batch and no error", s.nameRows(step.Samples...))
	}
	if err := s.check(b, step); err != nil {
		b.Release()
		return nil, err
	}
	return b, nil
}

// check verifies that b has the samples of step, the expected columns, and consistent nulls.
func (s *ownSource) check(b *batch.Batch, step batch.Step) error {
	if !slices.Equal(b.Samples, step.Samples) || b.Layout.Rows() != len(step.Samples) {
		return fmt.Errorf("pipeline: %s: Data.Read returned samples %v, but %v were requested; "+
			"it must return all requested samples in order", s.name, b.Samples, step.Samples)
	}
	if s.fields != nil && !slices.EqualFunc(b.Layout.Fields(), s.fields, batch.Field.Equal) {
		return fmt.Errorf("pipeline: %s: Data.Read returned columns %v, but previously returned %v; "+
			"return the same columns in every batch, and use batch.Ragged for variable-length rows",
			s.nameRows(step.Samples...), b.Layout.Fields(), s.fields)
	}
	return CheckNulls(b, s.name)
}

// CheckNulls fails unless each column in b.Nulls has one entry per sample. from names the user code in the
// error.
func CheckNulls(b *batch.Batch, from string) error {
	for column, nulls := range b.Nulls {
		if nulls != nil && len(nulls) != len(b.Samples) {
			return fmt.Errorf("pipeline: the batch from %s has %d samples, but %d Nulls entries for column %q; "+
				"provide one entry per sample, or use SetNull", from, len(b.Samples), len(nulls), column)
		}
	}
	return nil
}

// open returns a Table that applies Options.Columns and Options.MaxLength. Ragged uint8 columns are treated as
// bytes, unless Options.Pad names them.
func (s *ownSource) open(opts shards.Options) (Table, error) {
	all := make([]shards.Column, len(s.fields))
	for i, f := range s.fields {
		all[i] = shards.Column{Field: f, Kind: "number"}
		_, padded := opts.Pad[f.Name]
		isBytes := f.Type == batch.Uint8 && f.Ragged() && len(f.Shape) == 1
		switch {
		case s.kinds[i] == "bool":
			all[i].Kind = "bool"
		case isBytes && !padded:
			all[i].Kind = cmp.Or(s.kinds[i], "binary")
		}
		if s.opened != nil { // the fields are the table's columns, in the same order
			stored := s.opened.Columns()[i]
			all[i].Classes = stored.Classes
			if stored.Kind == "image" {
				all[i].Kind = stored.Kind
			}
		}
	}
	t := &ownTable{ownSource: s, maxLength: opts.MaxLength}
	if len(opts.Columns) == 0 {
		t.columns = all
	}
	for _, name := range opts.Columns {
		i := columnIndex(all, name)
		if i < 0 {
			return nil, fault.Optionf("pipeline: dataset %s has no column %q; available columns: %q",
				s.name, name, columnNames(all))
		}
		t.columns = append(t.columns, all[i])
	}
	return t, nil
}

// ownTable is a Table of the program's data.
type ownTable struct {
	*ownSource
	columns   []shards.Column
	maxLength int
}

// Read returns the rows of a step, with only the selected columns, and with lists truncated to t.maxLength.
func (t *ownTable) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	all, err := t.read(ctx, step)
	if err != nil {
		return nil, err
	}
	sameName := func(c shards.Column, f batch.Field) bool { return c.Name == f.Name }
	if t.maxLength == 0 && slices.EqualFunc(t.columns, t.fields, sameName) { // nothing to truncate or select
		return all, nil
	}
	defer all.Release()
	columns := make([]batch.Column, len(t.columns))
	for i, c := range t.columns {
		columns[i] = all.Column(c.Name)
		if t.maxLength > 0 && isRagged(c) {
			columns[i] = truncated(columns[i], t.maxLength)
		}
	}
	b, err := batch.From(step, columns...)
	if err != nil {
		return nil, err
	}
	for _, c := range t.columns {
		for row, null := range all.Nulls[c.Name] {
			b.SetNull(c.Name, row, null)
		}
	}
	return b, nil
}

// truncated returns a copy of a ragged column with each row truncated to the given number of items.
func truncated(c batch.Column, most int) batch.Column {
	short := batch.Column{Field: c.Field, Rows: c.Rows, Offsets: make([]int32, c.Rows+1)}
	from := cellsOf(c)
	for row := range c.Rows {
		values, n := from.row(row)
		n = min(n, most)
		short.Data = append(short.Data, values[:n*from.itemBytes]...)
		short.Offsets[row+1] = short.Offsets[row] + int32(n)
	}
	return short
}

func (t *ownTable) Len() int                 { return t.rows }
func (t *ownTable) Rows() []int              { return []int{t.rows} }
func (t *ownTable) Units() []int             { return t.Rows() }
func (t *ownTable) Columns() []shards.Column { return t.columns }
func (t *ownTable) Traits() rowtraits.Traits { return t.traits }
func (t *ownTable) File(int) string          { return t.name }

func (t *ownTable) Paths() map[string][]string {
	if t.opened == nil {
		return nil
	}
	return t.opened.Paths()
}

func (t *ownTable) Categories() map[string][]string {
	if t.opened == nil {
		return nil
	}
	return t.opened.Categories()
}

// The program's data has no files.

func (*ownTable) Locate(row int) (string, int, error)                     { return "", row, nil }
func (*ownTable) ValueFile(string, int) string                            { return "" }
func (*ownTable) Version() string                                         { return "" }
func (*ownTable) Remote() bool                                            { return false }
func (*ownTable) Follow(func(epoch, skip int) iter.Seq[batch.Step]) error { return nil }
func (*ownTable) Close() error                                            { return nil }

func (*ownTable) StoredLengths(context.Context, string) (func(int) (map[int]int, error), error) {
	return nil, nil
}

// isOwn reports whether the table comes from OpenOwn.
func (t *table) isOwn() bool { return t.ownSource() != nil }

// ownSource returns the data of a table from OpenOwn, or else nil.
func (t *table) ownSource() *ownSource {
	if own, ok := t.Table.(*ownTable); ok {
		return own.ownSource
	}
	return nil
}

// OwnTime returns the time that batches have spent reading the tables from OpenOwn.
func (s *Set) OwnTime() (sum time.Duration) {
	for _, t := range s.tables() {
		if t.isOwn() {
			sum += t.ownSource().reading.Sum()
		}
	}
	return sum
}

// selectedHead is the first selected rows of own data, numbered from 0.
type selectedHead struct{ *ownTable }

// tableToInspect returns the table to sample when inspecting the columns of t: t itself, or the first selected rows of
// custom data.
func tableToInspect(t Table) Table {
	if own, ok := t.(*ownTable); ok {
		return selectedHead{own}
	}
	return t
}

func (h selectedHead) Len() int { return len(h.first) }

func (h selectedHead) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	return h.ownTable.Read(ctx, batch.Step{Samples: rowsAt(h.first, step.Samples)})
}

func (h selectedHead) LengthsIn(ctx context.Context, column string, first, end int) ([]int, error) {
	return h.lengthsOf(ctx, column, h.first[first:end], ignoreBad)
}

// rowsAt returns rows[i] for each i in indexes.
func rowsAt(rows, indexes []int) []int {
	some := make([]int, len(indexes))
	for k, i := range indexes {
		some[k] = rows[i]
	}
	return some
}

// adoptKinds infers the kind of the uint8 columns in custom data, such as text, booleans or images, from the
// same column in other sources. The kind in files always wins. Other custom data can make only two changes:
// "binary", the default for bytes, becomes any kind except "bool", and "json" becomes "string".
func (r *Reader) adoptKinds() {
	for _, t := range r.tables {
		if !t.isOwn() {
			continue
		}
		for _, other := range r.typedTables() {
			for _, c := range other.Columns() {
				i := columnIndex(t.Columns(), c.Name)
				if i < 0 || c.Type != batch.Uint8 || !c.Equal(t.Columns()[i].Field) {
					continue
				}
				kind := t.Columns()[i].Kind
				refinesBytes := kind == "binary" && c.Kind != "bool"
				jsonBecomesString := kind == "json" && c.Kind == "string"
				if !other.isOwn() || refinesBytes || jsonBecomesString {
					t.Columns()[i].Kind = c.Kind
				}
			}
		}
	}
}
