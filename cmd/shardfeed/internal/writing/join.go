package writing

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/shards"
)

// join makes the output directory if all parts are done. It may be repeated after a kill, and
// run in several processes at once, of which one succeeds.
func (p *part) join(ctx context.Context, agree func(Status) error) error {
	states := make([]state, p.Parts)
	for i := range states {
		err := readJSON(filepath.Join(p.partDir(i), partName), &states[i])
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err == nil {
			err = p.check(states[i], p.work)
		}
		if err != nil || !states[i].Done {
			return err
		}
	}
	if err := p.compare(states, agree); err != nil {
		return err
	}
	tables, err := p.tables(ctx, states)
	if err != nil {
		return err
	} else if tables == nil {
		return errors.Join(refuse("the data has no rows, or the transform has returned None for all: there is nothing to write"), os.RemoveAll(p.work))
	}
	joined := atomicdir.Dir{Name: filepath.Join(p.work, joinedName)}
	if err := shards.Join(joined.Name, tables...); err != nil {
		return err
	}
	if err := writeJSON(filepath.Join(joined.Name, writtenName), p.work, states); err != nil {
		return err
	}
	return joined.Rename(p.out)
}

// compare lets Python check the probes of the other parts. Parts that began together had none to
// compare then.
func (p *part) compare(states []state, agree func(Status) error) error {
	probes := []json.RawMessage{nil}
	for i, s := range states {
		if i != p.Part && s.Probe != nil {
			probes = append(probes, s.Probe)
		}
	}
	if len(probes) == 1 || p.Table != nil {
		return nil
	}
	return agree(Status{Done: true, Probes: probes, Dir: p.work})
}

// tables gives the shards of all parts the same columns, and returns their directories.
func (p *part) tables(ctx context.Context, states []state) (dirs []string, err error) {
	var all tally
	var each []tally
	for i, s := range states {
		for k := range s.Shards {
			var t tally
			if err := readJSON(filepath.Join(p.shardDir(i, k), shardName), &t); err != nil {
				return nil, err
			}
			if err := all.add(t); err != nil {
				return nil, refuse("part %d: %v. To write that part again, remove %s", i, err, p.partDir(i))
			}
			dirs, each = append(dirs, p.shardDir(i, k)), append(each, t)
		}
	}
	for i, dir := range dirs {
		table := filepath.Join(dir, tableName)
		if dirs[i] = table; slices.EqualFunc(each[i].Columns, all.Columns, Column.Equal) {
			continue
		}
		dirs[i] = filepath.Join(dir, fittedName)
		err := p.writeTable(dirs[i], each[i].Rows, all.Columns, func(w *shards.Writer) error { return copyTable(ctx, w, table, all.Columns) })
		if err != nil && !exists(dirs[i]) { // or else another run has written it
			return nil, err
		}
		_ = os.RemoveAll(table) // only to make room
	}
	return dirs, nil
}
