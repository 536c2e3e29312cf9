package cache

import (
	"cmp"
	"context"
	"encoding/json"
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

// columnsFile has the types of the columns in a directory of decoded shards.
const columnsFile = "columns.json"

// readColumns reads what writeColumns has written.
func readColumns(dir string) (types []format.Column, err error) {
	text, err := os.ReadFile(filepath.Join(dir, columnsFile))
	if err != nil {
		return nil, err
	}
	var columns []format.Stored
	if err := json.Unmarshal(text, &columns); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, columnsFile), err)
	}
	return format.Restore(columns), nil
}

// errWider means that a row needs a wider type than the rows that were written.
var errWider = errors.New("a column has a wider type")

// decoder returns the decoder of part i.
func (d *dataset) decoder(i int, types []format.Column) *decoder {
	return &decoder{dir: d.chunkDir(i), key: d.chunkKey(i), types: types, wanted: d.wanted}
}

// run writes the rows of a part to dir, as shards of about 128 MiB. The columns have the decoder's
// types, or wider ones if a row needs them. If another process has written dir meanwhile, that
// stays. run adds to rows as it reads.
func (d *decoder) run(ctx context.Context, part format.Part, rows *atomic.Int64) error {
	types := d.types
	if part.Typed != nil && len(types) > 0 {
		part = part.Typed(types)
	}
	d.name, d.fixed = part.Name, part.Columns != nil && len(types) > 0
	if part.Rows > 0 {
		d.rowsPerShard = part.Rows // its shards must be known before it is decoded
	}
	for widened := 0; ; {
		before := rows.Load()
		err := d.decode(ctx, part, rows)
		switch {
		case errors.Is(err, errWider):
			rows.Add(before - rows.Load())
			if widened++; widened == 2 { // don't start again for each further column
				quiet, _ := format.Collect(ctx)
				all, _, err := Survey(quiet, part, nil)
				if err != nil {
					return err
				}
				d.types = merge(types, all, format.Merge, part.Name)
			}
		case errors.Is(err, format.ErrAgain):
			rows.Add(before - rows.Load())
			d.types = types
		case errors.Is(err, fs.ErrExist) && d.shards == nil && d.accept == nil && d.key != "": // the caller needs the counts
			d.dir, d.types = "", types
		case errors.Is(err, fs.ErrExist):
			return nil
		default:
			return err
		}
	}
}

// decoder writes a part to shards.
type decoder struct {
	name          string
	dir           string               // or "" to only count the rows
	key           string               // see chunkInfo.Key
	accept        func(*decoder) error // may refuse the rows before others can see them; or nil
	types         []format.Column
	wanted        format.Wanted
	fixed         bool // whether other parts rely on these types
	rowsPerShard  int
	w             *mapped.Writer
	data          []batch.Column // for w, like null
	null          []ipcfile.Null
	faults, notes map[string]string // of the rows so far, by column

	newRows  int // since the caller has last cleared it, like newBytes
	newBytes int64
	found    []format.Column // the types of all rows
	shards   []int           // the rows of each
}

func (d *decoder) decode(ctx context.Context, part format.Part, rows *atomic.Int64) (err error) {
	d.w, d.faults, d.notes = nil, map[string]string{}, map[string]string{}
	d.newRows, d.newBytes = 0, 0
	defer func() {
		if d.w != nil && d.dir != "" {
			d.w.Abort() // does nothing after Close
		}
	}()
	ctx, warnings := format.Collect(ctx)
	regular := format.Regularity(ctx)
	if err := regular(d.types); err != nil {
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
		types, columns := d.types, slices.Clone(d.types)
		if len(types) == 0 { // until those of other parts are known
			columns = []format.Column{format.Nulls("none", 0)} // a shard needs one
		}
		if err := d.write(columns); err != nil {
			return err
		}
		d.types = types
	}
	types := slices.Clone(d.types)
	for i, c := range types {
		types[i].Fault, types[i].Note = cmp.Or(c.Fault, d.faults[c.Name]), cmp.Or(c.Note, d.notes[c.Name])
	}
	if d.found, d.shards = types, d.w.Rows(); d.dir == "" {
		return nil
	} else if d.accept != nil {
		if err := d.accept(d); err != nil {
			return err
		}
	}
	key := os.WriteFile(filepath.Join(d.w.Dir(), keyFile), []byte(d.key), 0o666)
	if err := errors.Join(key, writeColumns(d.w.Dir(), types), writeWarnings(d.w.Dir(), warnings())); err != nil {
		return err
	}
	return d.w.Close()
}

// write writes some rows. If they need wider types, it fails with errWider, unless they
// are the first ones.
func (d *decoder) write(columns []format.Column) (err error) {
	types := d.types
	if d.w == nil || !sameTypes(types, columns) {
		types = merge(types, columns, format.Merge, d.name)
	}
	switch {
	case d.fixed && len(types) > len(d.types):
		return fmt.Errorf("%s: only some rows have column %q", d.name, types[len(d.types)].Name)
	case d.fixed:
		types = d.types
	case !sameTypes(types, d.types):
		if d.types = types; d.w != nil {
			return errWider
		}
	}
	if d.rowsPerShard > 0 { // or else the other columns tell where shards end
		types = d.wanted.Of(types)
	}
	if d.w == nil {
		cfg := mapped.WriterConfig{Stores: d.wanted.Has, Finish: seal, Volatile: true, Pack: true, Paths: ipcfile.Paths{}, RowsPerShard: d.rowsPerShard, Kinds: map[string]string{}, Classes: map[string][]string{}}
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
		if d.dir == "" {
			d.w = mapped.Counter(cfg)
		} else if d.w, err = mapped.Create(d.dir, cfg); err != nil {
			return err
		}
	}
	if len(d.data) != len(types) {
		d.data, d.null = make([]batch.Column, len(types)), make([]ipcfile.Null, len(types))
	}
	data, null, find := d.data, d.null, finder(columns)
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
	d.newRows += data[0].Rows
	for i := range data {
		d.newBytes += int64(len(data[i].Data) + 4*len(data[i].Offsets))
	}
	return d.w.Write(data, null)
}

// ready reports whether single numbers need no conversion. A wide table comes a few rows at a
// time, so the work for each column must be small.
func ready(c, to *format.Column) bool {
	return c.Kind == ipcfile.Number && len(c.Shape) == 0 && c.Fault == "" && c.Note == "" && sameType(c, to)
}

// convert returns some rows with the type of their column. If they can't have it, they become
// nulls, and the column gets a fault.
func (d *decoder) convert(c, to format.Column) format.Column {
	fault := cmp.Or(to.Fault, c.Fault)
	if fault == "" {
		err := misfit(c, to)
		if err == nil {
			c, err = c.Convert(known(to))
		}
		if err == nil {
			if c.Note != "" {
				d.notes[c.Name] = c.Note
			}
			return c
		}
		fault = fmt.Sprintf("%s: %v", d.name, err)
	}
	d.faults[c.Name] = fault
	return format.Nulls(c.Name, c.Rows).As(known(to))
}

// writeColumns writes the types of the columns, for readColumns.
func writeColumns(dir string, types []format.Column) error {
	text, err := json.Marshal(format.Store(types))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, columnsFile), text, 0o666)
}
