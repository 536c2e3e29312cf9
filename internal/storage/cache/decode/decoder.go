package decode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// errNeedsWiderType indicates that a value does not fit the column type used for the rows already written.
var errNeedsWiderType = errors.New("internal error: a column needs a wider type than the one inferred from earlier rows")

// Decoder decodes the rows of one cache chunk, and writes them to Arrow files.
type Decoder struct {
	Dir      string               // output directory, or "" to only count the rows
	Key      string               // identifies the chunk's contents; stored in KeyFile
	Types    []format.Column      // initial column types; Run widens them as needed
	Wanted   format.Wanted        // columns to store
	Validate func(*Decoder) error // if not nil, checks the result before it becomes visible to other processes
	Skipped  func(error)          // if not nil, observes the bad rows that are skipped; see note.Sink

	// The following fields are set by Run.
	Name       string          // name of the part being decoded
	FinalTypes []format.Column // final column types
	Shards     []int           // row count of each output file
	Warnings   []note.Note     // warnings emitted while reading
	NewRows    int             // rows decoded since the caller last reset this field
	NewBytes   int64

	hasFixedTypes bool // whether Types must not change, because other chunks rely on it
	rowsPerShard  int
	w             *mapped.Writer
	data          []batch.Column // data and null are scratch buffers for writing to w
	null          []ipcfile.Null
	faults, notes map[string]string // conversion errors and warnings so far, by column name
	keys          []format.Key      // JSON keys seen so far
}

// Run writes the rows of part to d.Dir, in files of about 128 MiB. If another process writes d.Dir first, its output
// is kept. Run increments rows as it reads, for progress reporting.
func (d *Decoder) Run(ctx context.Context, part format.Part, rows *atomic.Int64) error {
	types := d.Types
	if part.Typed != nil && len(types) > 0 {
		part = Parts{part}.WithTypes(types)[0]
	}
	d.Name, d.hasFixedTypes = part.Name, part.Columns != nil && len(types) > 0
	if part.Rows > 0 {
		d.rowsPerShard = part.Rows // the shard boundaries must be known without decoding
	}
	for widened := 0; ; {
		before := rows.Load()
		err := d.decodeOnce(ctx, part, rows)
		switch {
		case errors.Is(err, errNeedsWiderType):
			rows.Add(before - rows.Load())
			widened++
			if widened == 2 { // infer all types now, instead of restarting for each remaining column
				all, _, err := InferSchema(ctx, note.Sink{Skipped: d.Skipped}, part, nil)
				if err != nil {
					return err
				}
				d.Types = Merge(types, all, format.Merge, part.Name)
			}
		case errors.Is(err, format.ErrAgain):
			rows.Add(before - rows.Load())
			d.Types = types
		case errors.Is(err, fs.ErrExist) && d.Shards == nil && d.Validate == nil && d.Key != "": // the caller needs the counts
			d.Dir, d.Types = "", types
		case errors.Is(err, fs.ErrExist):
			return nil
		default:
			return err
		}
	}
}

// decodeOnce makes a single attempt to decode and write part. Run calls it again if the column types have to change.
func (d *Decoder) decodeOnce(ctx context.Context, part format.Part, rows *atomic.Int64) (err error) {
	d.w = nil
	d.faults = map[string]string{}
	d.notes = map[string]string{}
	d.keys = nil
	d.NewRows, d.NewBytes = 0, 0
	defer func() {
		if d.w != nil && d.Dir != "" {
			d.w.Abort() // does nothing after Close
		}
	}()
	notes, warnings := note.Sink{Skipped: d.Skipped}.Collect()
	checkRegular := NewRegularityCheck(part.Unplanned)
	if err := checkRegular(d.Types); err != nil {
		return err
	}
	err = part.Read(ctx, notes, func(columns []format.Column) error {
		if err := checkRegular(columns); err != nil {
			return err
		}
		if err := d.write(columns); err != nil {
			return err
		}
		rows.Add(int64(columns[0].Rows))
		return nil
	})
	if err != nil {
		return err
	}
	if d.w == nil { // no rows
		types, columns := d.Types, slices.Clone(d.Types)
		if len(types) == 0 { // the schema will come from other parts
			columns = []format.Column{format.Nulls("none", 0)} // a shard needs at least one column
		}
		if err := d.write(columns); err != nil {
			return err
		}
		d.Types = types
	}
	types := d.typesWithFaults()
	format.SetKeys(types, d.keys)
	d.FinalTypes, d.Shards = types, d.w.Rows()
	d.Warnings = warnings()
	if d.Dir == "" {
		return nil
	} else if d.Validate != nil {
		if err := d.Validate(d); err != nil {
			return err
		}
	}
	keyErr := os.WriteFile(slashpath.Join(d.w.Dir(), KeyFile), []byte(d.Key), 0o666)
	if err := errors.Join(keyErr, writeColumns(d.w.Dir(), types), writeWarnings(d.w.Dir(), d.Warnings)); err != nil {
		return err
	}
	return d.w.Close()
}

// typesWithFaults returns a copy of d.Types in which each column's Fault and Note hold the conversion error and
// warning recorded so far.
func (d *Decoder) typesWithFaults() []format.Column {
	types := slices.Clone(d.Types)
	for i, c := range types {
		types[i].Fault, types[i].Note = cmp.Or(c.Fault, d.faults[c.Name]), cmp.Or(c.Note, d.notes[c.Name])
	}
	return types
}

// write converts and writes a block of rows. It returns errNeedsWiderType if the block does not fit the types used
// for earlier blocks.
func (d *Decoder) write(columns []format.Column) (err error) {
	d.keys = format.MergeKeys(d.keys, format.KeysOf(columns))
	types := d.Types
	if d.w == nil || !SameTypes(types, columns) {
		types = Merge(types, columns, format.Merge, d.Name)
	}
	switch {
	case d.hasFixedTypes && len(types) > len(d.Types):
		return fmt.Errorf("%s: column %q is missing from some rows", d.Name, types[len(d.Types)].Name)
	case d.hasFixedTypes:
		types = d.Types
	case !SameTypes(types, d.Types):
		d.Types = types
		if d.w != nil {
			return errNeedsWiderType
		}
	}
	if d.rowsPerShard > 0 { // otherwise the shard boundaries depend on all columns
		types = d.Wanted.Filter(types)
	}
	if d.w == nil {
		cfg := mapped.WriterConfig{
			ShouldStore:  d.Wanted.Has,
			Finish:       writeChecksums,
			Volatile:     true,
			Pack:         true,
			ByteLists:    true,
			Paths:        ipcfile.Paths{},
			RowsPerShard: d.rowsPerShard,
			Kinds:        map[string]string{},
			Classes:      map[string][]string{},
		}
		for _, c := range types {
			cfg.Kinds[c.Name], cfg.Classes[c.Name] = string(c.Kind), c.Classes
			cfg.Paths.Add(c.Name, c.Path)
			if c.Index {
				cfg.Index = append(cfg.Index, c.Name)
			}
			if c.Refs() {
				cfg.Refs = append(cfg.Refs, c.Name)
			}
		}
		if d.Dir == "" {
			d.w = mapped.NewCountingWriter(cfg)
		} else if d.w, err = mapped.Create(d.Dir, cfg); err != nil {
			return err
		}
	}
	if len(d.data) != len(types) {
		d.data, d.null = make([]batch.Column, len(types)), make([]ipcfile.Null, len(types))
	}
	data := d.data
	null := d.null
	find := newColumnFinder(columns)
	for i := range types {
		if i < len(columns) && isMatchingScalar(&columns[i], &types[i]) {
			data[i], null[i] = columns[i].Column, ipcfile.Null{Rows: columns[i].Null, Values: columns[i].NullValues}
			continue
		}
		to := types[i]
		k := find(to.Name, i)
		var c format.Column
		if k >= 0 {
			c = columns[k]
		} else {
			c = format.Nulls(to.Name, columns[0].Rows)
		}
		c = d.convert(c, to)
		data[i], null[i] = c.Column, ipcfile.Null{Rows: c.Null, Values: c.NullValues}
	}
	d.NewRows += data[0].Rows
	for i := range data {
		d.NewBytes += int64(len(data[i].Data) + 4*len(data[i].Offsets))
	}
	return d.w.WriteJoined(data, null, columns[0].PassageEnds)
}

// isMatchingScalar reports whether c is a scalar numeric column that already has the target type, and so needs no
// conversion. This fast path matters for wide tables, whose blocks have many columns but few rows.
func isMatchingScalar(c, target *format.Column) bool {
	return c.Kind == ipcfile.Number && len(c.Shape) == 0 && c.Fault == "" && c.Note == "" && SameType(c, target)
}

// convert converts column c to the target type. On failure, it records the error in d.faults and returns a column of
// nulls.
func (d *Decoder) convert(c, target format.Column) format.Column {
	fault := cmp.Or(target.Fault, c.Fault)
	if fault == "" {
		err := checkFitsType(c, target)
		if err != nil && c.IsAllNull() { // the type of an empty column is arbitrary
			c, err = format.Nulls(c.Name, c.Rows), nil
		}
		if err == nil {
			c, err = c.Convert(StoredType(target))
		}
		if err == nil {
			if c.Note != "" {
				d.notes[c.Name] = c.Note
			}
			return c
		}
		fault = fmt.Sprintf("%s: %v", d.Name, err)
	}
	d.faults[c.Name] = fault
	return format.Nulls(c.Name, c.Rows).As(StoredType(target))
}
