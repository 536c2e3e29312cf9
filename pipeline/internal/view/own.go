package view

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/internal/parallel"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/shards"
)

// OpenOwn returns a set with the first rows of the program's data, which all operations treat like one
// local file. A Reader copies its rows, and so pads and allocates their batches.
func OpenOwn(name string, data Data, rows int, opts shards.Options, use Use) (*Set, error) {
	if opts.Whole || len(opts.Matrices) > 0 {
		return nil, fault.Optionf("pipeline: %s: Options.Whole and Options.Matrices are for files: give them to Files, and not to Config", name)
	}
	source := &ownSource{name: name, data: data, rows: rows, skipBad: opts.SkipBad, warn: opts.Warn, unmeasured: map[int]bool{}}
	err := source.findFields(opts.Context)
	if err != nil {
		return nil, err
	}
	t := &table{name: name, opts: opts, use: max(use, Copied), alone: use == Direct, open: source.open}
	if t.Table, err = t.open(opts); err != nil {
		return nil, err
	}
	t.lengths = t.Table
	return t.set(), nil
}

// ownSource reads the program's data, and checks its batches.
type ownSource struct {
	name    string
	data    Data
	rows    int
	fields  []batch.Field // of every batch
	bools   []bool        // for each field, whether it has booleans
	skipBad int
	warn    func(string)

	mu         sync.Mutex
	unmeasured map[int]bool // the bad rows whose length was needed
}

// isBadRow reports whether an error is the fault of one row, and returns that.
func isBadRow(err error) (*batch.SampleError, bool) {
	bad, ok := errors.AsType[*batch.SampleError](err)
	return bad, ok && !fault.IsPassing(err) && !errors.Is(err, context.Canceled)
}

// findFields reads the first good row.
func (s *ownSource) findFields(ctx context.Context) error {
	for row := 0; ; row++ {
		var step batch.Step
		if row < s.rows {
			step.Samples = []int{row}
		}
		b, err := s.read(ctx, step)
		if err == nil {
			s.fields = append([]batch.Field{}, b.Layout.Fields()...)
			for _, f := range s.fields {
				s.bools = append(s.bools, b.Column(f.Name).Bool)
			}
			b.Release()
			return nil
		}
		if _, bad := isBadRow(err); !bad || row >= min(s.skipBad, s.rows-1) {
			return fmt.Errorf("pipeline: %s: find the columns: %w", s.name, err)
		}
	}
}

// read returns a batch with exactly the samples of the step, and the same columns as all others.
func (s *ownSource) read(ctx context.Context, step batch.Step) (b *batch.Batch, err error) {
	defer func() { // it may run on a goroutine of ours, where the program can't recover
		if p := recover(); p != nil {
			b, err = nil, fmt.Errorf("pipeline: %s: Data.Read panicked: %v\n%s", s.name, p, debug.Stack())
		}
	}()
	given := step
	given.Samples = slices.Clone(step.Samples)
	b, err = s.data.Read(ctx, given)
	switch {
	case isLost(err): // its table isn't one of the Reader's, and its sample has another number there
		return nil, fmt.Errorf("pipeline: %s: %v", s.name, err)
	case err != nil:
		return nil, err
	case b == nil:
		return nil, fmt.Errorf("pipeline: %s: Data.Read returned no batch and no error", s.name)
	}
	if err := s.check(b, step); err != nil {
		b.Release()
		return nil, err
	}
	return b, nil
}

func (s *ownSource) check(b *batch.Batch, step batch.Step) error {
	if !slices.Equal(b.Samples, step.Samples) || b.Layout.Rows() != len(step.Samples) {
		return fmt.Errorf("pipeline: %s: Data.Read returned the samples %v for %v: return all of them, in their order", s.name, b.Samples, step.Samples)
	}
	if s.fields != nil && !slices.EqualFunc(b.Layout.Fields(), s.fields, batch.Field.Equal) {
		return fmt.Errorf("pipeline: %s: Data.Read returned the columns %v, and %v before: keep them the same, and use batch.Ragged for rows that differ in length", s.name, b.Layout.Fields(), s.fields)
	}
	return CheckNulls(b, s.name)
}

// CheckNulls fails if the program has set Nulls that belong to other rows.
func CheckNulls(b *batch.Batch, from string) error {
	for column, nulls := range b.Nulls {
		if nulls != nil && len(nulls) != len(b.Samples) {
			return fmt.Errorf("pipeline: the batch from %s has %d samples, but %d Nulls for column %q: give one for each sample, or use SetNull", from, len(b.Samples), len(nulls), column)
		}
	}
	return nil
}

// skipLength counts a bad row whose length is needed. It fails if there are too many.
func (s *ownSource) skipLength(bad *batch.SampleError) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unmeasured[bad.Sample] {
		return nil
	}
	if len(s.unmeasured) >= s.skipBad {
		return fault.Optionf("pipeline: %s: more rows can't be read than Options.SkipBad allows (%d): %v", s.name, s.skipBad, bad)
	}
	s.unmeasured[bad.Sample] = true
	s.warn(fmt.Sprintf("%s: a bad row counts as empty, so pack leaves it out and bucket replaces it: %v", s.name, bad))
	return nil
}

// open returns a table with Options.Columns and Options.MaxLength. Bytes that Options.Pad names are a list of numbers.
func (s *ownSource) open(opts shards.Options) (Table, error) {
	all := make([]shards.Column, len(s.fields))
	for i, f := range s.fields {
		all[i] = shards.Column{Field: f, Kind: "number"}
		_, padded := opts.Pad[f.Name]
		switch {
		case s.bools[i]:
			all[i].Kind = "bool"
		case f.Type == batch.Uint8 && f.Ragged() && len(f.Shape) == 1 && !padded: // as shards store it
			all[i].Kind = "binary"
		}
	}
	t := &ownTable{ownSource: s, maxLength: opts.MaxLength}
	if len(opts.Columns) == 0 {
		t.columns = all
	}
	for _, name := range opts.Columns {
		i := columnIndex(all, name)
		if i < 0 {
			return nil, fault.Optionf("pipeline: %s has no column %q: its columns are %q", s.name, name, columnNames(all))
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

func (t *ownTable) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	all, err := t.read(ctx, step)
	if err != nil {
		return nil, err
	}
	if t.maxLength == 0 && slices.EqualFunc(t.columns, t.fields, func(c shards.Column, f batch.Field) bool { return c.Name == f.Name }) {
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

// truncated returns a copy of a ragged column whose rows have at most so many items.
func truncated(c batch.Column, most int) batch.Column {
	short := batch.Column{Field: c.Field, Rows: c.Rows, Offsets: make([]int32, c.Rows+1)}
	from := cellsOf(c)
	for row := range c.Rows {
		values, n := from.row(row)
		n = min(n, most)
		short.Data = append(short.Data, values[:n*from.item]...)
		short.Offsets[row+1] = short.Offsets[row] + int32(n)
	}
	return short
}

// LengthsIn has to read the rows.
func (t *ownTable) LengthsIn(ctx context.Context, column string, first, end int) ([]int, error) {
	const chunk, readers = 256, 4
	lengths := make([]int, end-first)
	err := parallel.For(ctx, (len(lengths)+chunk-1)/chunk, readers, func(ctx context.Context, i int) error {
		var rows []int
		for row := first + i*chunk; row < min(end, first+(i+1)*chunk); row++ {
			rows = append(rows, row)
		}
		return t.measure(ctx, column, rows, func(row, length int) { lengths[row-first] = length })
	})
	return lengths, err
}

// measure calls found with the length of each good one of some rows.
func (t *ownTable) measure(ctx context.Context, column string, rows []int, found func(row, length int)) error {
	for len(rows) > 0 {
		b, err := t.Read(ctx, batch.Step{Samples: rows})
		if err == nil {
			lists := cellsOf(b.Column(column))
			for k, row := range rows {
				_, n := lists.row(k)
				found(row, n)
			}
			b.Release()
			return nil
		}
		bad, ok := isBadRow(err)
		if !ok || !slices.Contains(rows, bad.Sample) {
			return fmt.Errorf("pipeline: %s: read the lengths: %w", t.name, err)
		}
		if err := t.skipLength(bad); err != nil {
			return err
		}
		rows = slices.DeleteFunc(rows, func(row int) bool { return row == bad.Sample })
	}
	return nil
}

func (t *ownTable) Len() int                 { return t.rows }
func (t *ownTable) Rows() []int              { return []int{t.rows} }
func (t *ownTable) Units() []int             { return t.Rows() }
func (t *ownTable) Columns() []shards.Column { return t.columns }
func (t *ownTable) File(int) string          { return t.name }

// The program's data has no files, and says no more about its columns than their fields.

func (*ownTable) Locate(row int) (string, int, error)                     { return "", row, nil }
func (*ownTable) ValueFile(string, int) string                            { return "" }
func (*ownTable) Version() string                                         { return "" }
func (*ownTable) Remote() bool                                            { return false }
func (*ownTable) Paths() map[string][]string                              { return nil }
func (*ownTable) Categories() map[string][]string                         { return nil }
func (*ownTable) TimeUnits() (map[string]time.Duration, error)            { return nil, nil }
func (*ownTable) Follow(func(epoch, skip int) iter.Seq[batch.Step]) error { return nil }
func (*ownTable) Close() error                                            { return nil }

func (*ownTable) StoredLengths(context.Context, string) (func(int) (map[int]int, error), error) {
	return nil, nil
}

// isOwn reports whether the table comes from OpenOwn.
func (t *table) isOwn() bool {
	_, own := t.Table.(*ownTable)
	return own
}

// adoptKinds gives the bytes of own data the kind that the same column has in files, such as text, booleans
// or images. A batch can only mark booleans.
func (r *Reader) adoptKinds() {
	for _, t := range r.tables {
		if !t.isOwn() {
			continue
		}
		for _, files := range slices.DeleteFunc(r.typedTables(), (*table).isOwn) {
			for _, c := range files.Columns() {
				if i := columnIndex(t.Columns(), c.Name); i >= 0 && c.Type == batch.Uint8 && c.Equal(t.Columns()[i].Field) {
					t.Columns()[i].Kind = c.Kind
				}
			}
		}
	}
}

// withKnownLengths reads all lengths now, and identifies the plan by them. Own data has no version, so the
// cache could otherwise return the plan of other rows.
func (s *Set) withKnownLengths(cfg groups.Config) (groups.Config, error) {
	ctx := cfg.Options.Context
	cfg.Stored = nil
	if cfg.Strategy == groups.GivenLengths {
		given, err := cfg.Given(ctx)
		cfg.Version += " " + digest(given)
		cfg.Given = func(context.Context) ([]float64, error) { return given, nil }
		return cfg, err
	}
	lengths, err := cfg.Lengths(ctx, 0, s.n)
	cfg.Version += " " + digest(lengths)
	cfg.Lengths = func(_ context.Context, first, end int) ([]int, error) { return slices.Clone(lengths[first:end]), nil }
	return cfg, err
}
