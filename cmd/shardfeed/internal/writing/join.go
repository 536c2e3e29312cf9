package writing

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/output"
)

// join checks the parts, gives their tables the same columns, and returns the receipt. It may be
// repeated after a kill, and run in several processes at once.
func (p *part) join(ctx context.Context, a output.Attempt, parts []output.Part) (receipt []byte, err error) {
	states := make([]state, len(parts))
	for i, recorded := range parts {
		states[i], _, err = stateOf(p.newState(), recorded)
		if err != nil {
			return nil, err
		}
	}
	if err := p.compare(states); err != nil {
		return nil, err
	}
	hasRows := slices.ContainsFunc(states, func(s state) bool { return s.Tables > 0 })
	if !hasRows && p.temporary { // it has no transform
		return nil, refuse("the data has no rows: there is nothing to write")
	}
	if !hasRows {
		return nil, errors.Join(refuse("the data has no rows, or the transform has returned None for all: there is nothing to write"), a.Clean())
	}
	if err := fitTables(ctx, a, parts); err != nil {
		return nil, err
	}
	receipt, err = json.Marshal(states)
	return append(receipt, '\n'), err
}

// compare lets Python check the probes of the other parts. Parts that began at the same time couldn't
// check each other's at their start.
func (p *part) compare(states []state) error {
	probes := []json.RawMessage{nil}
	for i, s := range states {
		if i != p.Part && s.Probe != nil {
			probes = append(probes, s.Probe)
		}
	}
	if len(probes) == 1 || p.arrow || p.Driven {
		return nil
	}
	return p.offer(status{progress: progress{Done: true}, Probes: probes, Dir: p.work.dir})
}

// fitTables gives the tables of all parts the same columns.
func fitTables(ctx context.Context, a output.Attempt, parts []output.Part) (err error) {
	var all []column
	tables := make([][][]column, len(parts))
	for i, recorded := range parts {
		for _, text := range recorded.Segments {
			var t totals
			if err := decode(recorded.Name, text, &t); err != nil {
				return err
			}
			tables[i] = append(tables[i], t.Columns)
			all, err = merge(all, t.Columns)
			if err != nil {
				return refuse("part %d: %v. To write that part again, remove %s", i, err, recorded.Name)
			}
		}
	}
	for i := range tables {
		for k, columns := range tables[i] {
			if slices.EqualFunc(columns, all, column.equal) {
				continue
			}
			err := a.Rewrite(i, k, func(from, to string) error { return writeFittedCopy(ctx, from, to, all) })
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// writeFittedCopy copies the table in from to a new one in to, with these columns.
func writeFittedCopy(ctx context.Context, from, to string, columns []column) error {
	table, err := shards.Open(from, shards.Options{Nulls: true})
	if err != nil {
		return err
	}
	defer table.Close()
	j := Job{Classes: map[string][]string{}} // a driver doesn't know them
	for _, c := range table.Columns() {
		j.Classes[c.Name] = c.Classes
	}
	w, err := j.create(to, columns)
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close
	if err := copyTable(ctx, w, from, columns); err != nil {
		return err
	}
	return w.Close()
}
