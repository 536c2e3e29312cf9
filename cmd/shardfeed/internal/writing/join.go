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

// join makes the output directory if all parts are done, and reports whether they are. It may be
// repeated after a kill, and run in several processes at once, of which one succeeds.
func (p *part) join(ctx context.Context) (bool, error) {
	states := make([]state, p.Parts)
	for i := range states {
		err := readJSON(filepath.Join(p.partDir(i), partName), &states[i])
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		if err == nil {
			err = p.check(states[i], p.work)
		}
		if err != nil || !states[i].Done {
			return false, err
		}
	}
	if err := p.compare(states); err != nil {
		return false, err
	}
	tables, err := p.tables(ctx, states)
	if err != nil {
		return false, err
	}
	if tables == nil && p.temporary { // it has no transform
		return false, refuse("the data has no rows: there is nothing to write")
	}
	if tables == nil {
		return false, errors.Join(refuse("the data has no rows, or the transform has returned None for all: there is nothing to write"), os.RemoveAll(p.work))
	}
	joined := atomicdir.Dir{Name: filepath.Join(p.work, joinedName)}
	err = shards.Join(joined.Name, tables...)
	if err == nil && !p.temporary {
		err = p.writeJSON(filepath.Join(joined.Name, writtenName), p.work, states)
	}
	if err != nil {
		return false, err
	}
	return true, joined.Rename(p.out)
}

// compare lets Python check the probes of the other parts. Parts that began together had none to
// compare then.
func (p *part) compare(states []state) error {
	probes := []json.RawMessage{nil}
	for i, s := range states {
		if i != p.Part && s.Probe != nil {
			probes = append(probes, s.Probe)
		}
	}
	if len(probes) == 1 || p.arrow != nil {
		return nil
	}
	return p.ask(status{Done: true, Probes: probes, Dir: p.work})
}

// tables gives the tables of all parts the same columns, and returns their directories.
func (p *part) tables(ctx context.Context, states []state) (dirs []string, err error) {
	var all tally
	var each []tally
	for i, s := range states {
		for k := range s.Tables {
			var t tally
			if err := readJSON(filepath.Join(p.tableDir(i, k), tallyName), &t); err != nil {
				return nil, err
			}
			if err := all.add(t); err != nil {
				return nil, refuse("part %d: %v. To write that part again, remove %s", i, err, p.partDir(i))
			}
			dirs, each = append(dirs, p.tableDir(i, k)), append(each, t)
		}
	}
	for i, dir := range dirs {
		table := filepath.Join(dir, tableName)
		if slices.EqualFunc(each[i].Columns, all.Columns, column.equal) {
			dirs[i] = table
			continue
		}
		dirs[i] = filepath.Join(dir, fittedName)
		err := p.writeFittedCopy(ctx, dirs[i], table, all.Columns)
		if err != nil && !exists(dirs[i]) { // or else another run has written it
			return nil, err
		}
		_ = os.RemoveAll(table) // only to make room
	}
	return dirs, nil
}

// writeFittedCopy copies the table in from to a new one in dir, with these columns.
func (j Job) writeFittedCopy(ctx context.Context, dir, from string, columns []column) error {
	w, err := j.create(dir, columns)
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close
	if err := copyTable(ctx, w, from, columns); err != nil {
		return err
	}
	return w.Close()
}
