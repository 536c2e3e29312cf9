package decode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// errWider means that a row needs a wider type than the rows that were written.
var errWider = errors.New("internal error: a column needs a wider type than the one inferred from earlier rows")

// Decoder writes one chunk.
type Decoder struct {
	Dir    string               // of the chunk, or "" to only count the rows
	Key    string               // identifies the rows; it is stored in KeyFile
	Types  []format.Column      // that the columns have at least; Run widens them if a row needs that
	Wanted format.Wanted        // the columns that are stored
	Accept func(*Decoder) error // may refuse the rows before other processes see them; or nil

	// Run sets these.
	Name     string          // of the part
	Found    []format.Column // the types of all rows
	Shards   []int           // the rows of each file
	Warnings []string        // about the rows
	NewRows  int             // since the caller has last cleared it, like NewBytes
	NewBytes int64

	fixed         bool // whether other chunks rely on Types
	rowsPerShard  int
	w             *mapped.Writer
	data          []batch.Column // for w, like null
	null          []ipcfile.Null
	faults, notes map[string]string // of the rows so far, by column
	keys          []format.Key      // of those rows
}

// Run writes the rows of a part to Dir, in files of about 128 MiB. If another process has written Dir
// meanwhile, that stays. Run adds to rows as it reads.
func (d *Decoder) Run(ctx context.Context, part format.Part, rows *atomic.Int64) error {
	types := d.Types
	if part.Typed != nil && len(types) > 0 {
		part = Parts{part}.Typed(types)[0]
	}
	d.Name, d.fixed = part.Name, part.Columns != nil && len(types) > 0
	if part.Rows > 0 {
		d.rowsPerShard = part.Rows // its shards must be known before it is decoded
	}
	for widened := 0; ; {
		before := rows.Load()
		err := d.decode(ctx, part, rows)
		switch {
		case errors.Is(err, errWider):
			rows.Add(before - rows.Load())
			widened++
			if widened == 2 { // don't start again for each further column
				quiet, _ := format.Collect(ctx)
				all, _, err := Survey(quiet, part, nil)
				if err != nil {
					return err
				}
				d.Types = Merge(types, all, format.Merge, part.Name)
			}
		case errors.Is(err, format.ErrAgain):
			rows.Add(before - rows.Load())
			d.Types = types
		case errors.Is(err, fs.ErrExist) && d.Shards == nil && d.Accept == nil && d.Key != "": // the caller needs the counts
			d.Dir, d.Types = "", types
		case errors.Is(err, fs.ErrExist):
			return nil
		default:
			return err
		}
	}
}

// decode is one attempt of Run.
func (d *Decoder) decode(ctx context.Context, part format.Part, rows *atomic.Int64) (err error) {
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
	ctx, warnings := format.Collect(ctx)
	regular := Regularity(part.Unplanned)
	if err := regular(d.Types); err != nil {
		return err
	}
	err = part.Read(ctx, func(columns []format.Column) error {
		if err := regular(columns); err != nil {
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
		if len(types) == 0 { // until those of other parts are known
			columns = []format.Column{format.Nulls("none", 0)} // a shard needs one
		}
		if err := d.write(columns); err != nil {
			return err
		}
		d.Types = types
	}
	types := d.typesWithFaults()
	format.SetKeys(types, d.keys)
	d.Found, d.Shards = types, d.w.Rows()
	d.Warnings = warnings()
	if d.Dir == "" {
		return nil
	} else if d.Accept != nil {
		if err := d.Accept(d); err != nil {
			return err
		}
	}
	key := os.WriteFile(filepath.Join(d.w.Dir(), KeyFile), []byte(d.Key), 0o666)
	if err := errors.Join(key, writeColumns(d.w.Dir(), types), writeWarnings(d.w.Dir(), d.Warnings)); err != nil {
		return err
	}
	return d.w.Close()
}

// typesWithFaults returns the types with the faults and notes of the blocks so far.
func (d *Decoder) typesWithFaults() []format.Column {
	types := slices.Clone(d.Types)
	for i, c := range types {
		types[i].Fault, types[i].Note = cmp.Or(c.Fault, d.faults[c.Name]), cmp.Or(c.Note, d.notes[c.Name])
	}
	return types
}

// write writes a block. If that needs wider types than earlier blocks, the error is errWider.
func (d *Decoder) write(columns []format.Column) (err error) {
	d.keys = format.MergeKeys(d.keys, format.KeysOf(columns))
	types := d.Types
	if d.w == nil || !SameTypes(types, columns) {
		types = Merge(types, columns, format.Merge, d.Name)
	}
	switch {
	case d.fixed && len(types) > len(d.Types):
		return fmt.Errorf("%s: column %q is missing from some rows", d.Name, types[len(d.Types)].Name)
	case d.fixed:
		types = d.Types
	case !SameTypes(types, d.Types):
		d.Types = types
		if d.w != nil {
			return errWider
		}
	}
	if d.rowsPerShard > 0 { // otherwise the shard boundaries depend on all columns
		types = d.Wanted.Of(types)
	}
	if d.w == nil {
		cfg := mapped.WriterConfig{Stores: d.Wanted.Has, Finish: seal, Volatile: true, Pack: true, ByteLists: true, Paths: ipcfile.Paths{}, RowsPerShard: d.rowsPerShard, Kinds: map[string]string{}, Classes: map[string][]string{}}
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
			d.w = mapped.Counter(cfg)
		} else if d.w, err = mapped.Create(d.Dir, cfg); err != nil {
			return err
		}
	}
	if len(d.data) != len(types) {
		d.data, d.null = make([]batch.Column, len(types)), make([]ipcfile.Null, len(types))
	}
	data := d.data
	null := d.null
	find := finder(columns)
	for i := range types {
		if i < len(columns) && ready(&columns[i], &types[i]) {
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

// ready reports whether single numbers need no conversion. A wide table comes a few rows at a
// time, so the work for each column must be small.
func ready(c, to *format.Column) bool {
	return c.Kind == ipcfile.Number && len(c.Shape) == 0 && c.Fault == "" && c.Note == "" && SameType(c, to)
}

// convert converts a column of a block to its type. If that fails, the rows become nulls, and the
// column gets a fault.
func (d *Decoder) convert(c, to format.Column) format.Column {
	fault := cmp.Or(to.Fault, c.Fault)
	if fault == "" {
		err := misfit(c, to)
		if err == nil {
			c, err = c.Convert(StoredType(to))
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
	return format.Nulls(c.Name, c.Rows).As(StoredType(to))
}
