package cache

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/json"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
)

// planner opens a data set, with a format.Plan if its JSON needs one. The rows of each plan have
// their own entry in the cache. The plans are stored in the entry that has none.
type planner struct {
	input
	opts Options
}

// planAttempt is a data set that was opened with a plan, or without one.
type planAttempt struct {
	*dataset
	plan *format.Plan
	err  error
	keep func() // starts to report skipped rows
}

// open tries no plan, then a plan for all columns, then one for the columns that are read.
func (p planner) open(ctx context.Context) planAttempt {
	plain := p.attempt(ctx, nil)
	if plain.err != nil {
		return plain
	}
	a := plain
	hasPlan := func() bool { return p.hasJSON && plain.storedPlan(nil) != nil } // another process may write it at any time
	if !hasPlan() {
		a.err = a.load(a.ctx)
	}
	if !p.hasJSON {
		return a
	}
	if x := p.opts.survey; x != nil && x.Parts > 1 && errors.Is(a.err, format.ErrIrregular) {
		a.err = errShareDone // a plan needs all files
		return a
	}
	if hasPlan() || errors.Is(a.err, format.ErrIrregular) {
		a = p.planned(ctx, plain.dataset, nil)
	}
	names := p.names()
	if len(names) == 0 {
		return a
	} else if errors.Is(a.err, format.ErrInColumn) {
		return p.planned(ctx, plain.dataset, names)
	} else if a.err != nil {
		return a
	}
	// A missing name may be in a map, or have only nulls. More often it is a typo, which isn't
	// worth reading much data again.
	if absent := a.absent(names); len(absent) > 0 && (a.size() <= Small || a.plan != nil && slices.ContainsFunc(absent, a.plan.Hides)) {
		if only := p.planned(ctx, plain.dataset, names); only.err == nil && len(only.absent(names)) == 0 {
			return only
		}
	}
	return a
}

func (p planner) attempt(ctx context.Context, plan *format.Plan) planAttempt {
	a, opts := planAttempt{plan: plan, keep: func() {}}, p.opts
	if p.hasJSON && opts.Skipped != nil {
		opts.Skipped, a.keep = heldBack(opts.Skipped)
	}
	if opts.SkipBad > 0 {
		opts.mode.Skip = skipping(opts)
	}
	if a.dataset, a.err = newDataset(ctx, p.input, opts, plan); a.err == nil {
		a.useOtherEntry()
	}
	return a
}

// planned opens the data set with the plan for some columns, or for all.
func (p planner) planned(ctx context.Context, plain *dataset, names []string) planAttempt {
	plan := plain.storedPlan(names)
	if plan == nil {
		var err error
		set := format.Set{Files: p.files, Options: p.opts.Format, Mode: format.Mode{Whole: p.opts.Read.WholeColumns()}}
		set.Mode.Skip = func(*format.RowError) error { return nil } // decoding reports them
		if plan, err = json.NewPlan(ctx, p.format, set, names); err != nil {
			return planAttempt{err: fmt.Errorf("shards: %w", err), keep: func() {}}
		}
		plain.storePlan(names, plan)
	}
	if names == nil && p.opts.survey == nil {
		for i := range plain.meta.Chunks {
			_ = cachedir.RemoveChunk(plain.chunkDir(i)) // or else eviction does
		}
	}
	a := p.attempt(ctx, plan)
	if a.err == nil {
		a.err = a.load(a.ctx)
	}
	if errors.Is(a.err, format.ErrIrregular) {
		plain.storePlan(names, nil) // a failed download may have left it incomplete
	}
	return a
}

// planNote is the content of the file of a plan.
type planNote struct {
	Plan *format.Plan `json:"plan"`
}

// planFile returns the name of a plan's file. Bad rows that are skipped give other plans.
func (d *dataset) planFile(names []string) string {
	return "plan-" + scanlog.Key(d.variantKey, d.listing, fmt.Sprintf("%q %t", names, d.skips()))[:16] + ".json"
}

// storedPlan returns the plan for some columns of the files, or nil.
func (d *dataset) storedPlan(names []string) (plan *format.Plan) {
	if x := d.opts.survey; x != nil {
		x.Log.Get(d.planFile(names), &plan)
		return plan
	}
	for _, dir := range append([]string{d.dir}, d.relatedEntries()...) {
		var stored planNote
		err := cachedir.ReadJSON(filepath.Join(dir, d.planFile(names)), &stored)
		if err == nil {
			return stored.Plan
		} else if dir == d.dir {
			d.warnDamaged(err)
		}
	}
	return nil
}

// storePlan stores a plan, or that there is none. That only saves time.
func (d *dataset) storePlan(names []string, plan *format.Plan) {
	if x := d.opts.survey; x != nil {
		x.Log.Put(d.planFile(names), plan)
	} else if d.createEntry() == nil {
		_ = cachedir.WriteJSON(filepath.Join(d.dir, d.planFile(names)), planNote{plan})
	}
}

// names returns the columns of the files that are read, or nil for all.
func (p planner) names() []string {
	read := p.opts.Read
	matrices := slices.Collect(maps.Values(read.Matrices))
	if len(read.Columns) == 0 || read.MatrixOfOthers() != "" {
		return nil
	}
	names := slices.DeleteFunc(slices.Clone(read.Columns), func(name string) bool { return read.Matrices[name] != nil })
	names = slices.Concat(append(matrices, names)...)
	slices.Sort(names)
	return names
}

// absent returns the names that are neither columns nor objects with columns.
func (d *dataset) absent(names []string) []string {
	columns, _ := decode.ReadColumns(d.columnsDir()) // load has checked them
	has := map[string]bool{}
	for _, c := range columns {
		for name := c.Name; name != ""; name = name[:max(0, strings.LastIndexByte(name, '.'))] {
			has[name] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return has[name] })
}

// heldBack returns a function that passes its errors to report once release was called.
func heldBack(report func(error)) (add func(error), release func()) {
	var mu sync.Mutex
	var held []error
	handle := func(err error) { held = append(held, err) }
	add = func(err error) {
		mu.Lock()
		defer mu.Unlock()
		handle(err)
	}
	return add, func() {
		mu.Lock()
		defer mu.Unlock()
		handle = report
		for _, err := range held {
			report(err)
		}
	}
}

// unplanned reports whether the data set may need a plan, and has none.
func (d *dataset) unplanned() bool {
	return d.hasJSON && d.opts.mode.Plan == nil
}
