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

// planner opens a dataset, first building a format.Plan if the data contains JSON with inconsistent types. Each
// plan's rows go into a separate cache entry. The plans themselves are stored in the entry for reading without a
// plan.
type planner struct {
	input
	opts Options
}

// planAttempt is the result of one attempt to open a dataset, with or without a JSON decoding plan.
type planAttempt struct {
	*dataset
	plan *format.Plan
	err  error
	keep func() // reports the skipped rows; called only if this attempt is chosen
}

// open opens the dataset. It first tries without a JSON decoding plan, then if necessary with a plan for all columns,
// and finally with a plan for only the requested columns.
func (p planner) open(ctx context.Context) planAttempt {
	plain := p.attempt(ctx, nil)
	if plain.err != nil {
		return plain
	}
	a := plain
	hasPlan := func() bool { return p.hasJSON && plain.storedPlan(nil) != nil } // another process may store a plan at any time
	if !hasPlan() {
		a.err = a.load(a.ctx)
	}
	if !p.hasJSON {
		return a
	}
	if x := p.opts.survey; x != nil && x.Parts > 1 && errors.Is(a.err, format.ErrIrregular) {
		a.err = errShareDone // building a plan requires all files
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
	missing := a.absent(names)
	if len(missing) == 0 {
		return a
	}
	// A missing column may be inside a JSON object that is used as a map, or may contain only nulls. More often its
	// name is a typo, which does not justify rereading a large dataset.
	isWorthRereading := a.size() <= Small || a.plan != nil && slices.ContainsFunc(missing, a.plan.Hides)
	if isWorthRereading {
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

// openWithPlan opens the dataset with a JSON decoding plan for the named columns, or for all columns if names is nil.
// base is the same dataset without a plan; the plan is cached in its entry.
func (p planner) planned(ctx context.Context, plain *dataset, names []string) planAttempt {
	plan := plain.storedPlan(names)
	if plan == nil {
		var err error
		set := format.Set{Files: p.files, Options: p.opts.Format, Mode: format.Mode{Whole: p.opts.Read.WholeColumns()}}
		set.Mode.Skip = func(*format.RowError) error { return nil } // bad rows are reported later, during decoding
		if plan, err = json.NewPlan(ctx, p.format, set, names); err != nil {
			return planAttempt{err: fmt.Errorf("shards: %w", err), keep: func() {}}
		}
		plain.storePlan(names, plan)
	}
	if names == nil && p.opts.survey == nil {
		for i := range plain.meta.Chunks {
			_ = cachedir.RemoveChunk(plain.chunkDir(i)) // on failure, the chunk is evicted eventually
		}
	}
	a := p.attempt(ctx, plan)
	if a.err == nil {
		a.err = a.load(a.ctx)
	}
	if errors.Is(a.err, format.ErrIrregular) {
		plain.storePlan(names, nil) // a failed download may have produced an incomplete plan
	}
	return a
}

// planRecord is the JSON file format for a cached format.Plan.
type planNote struct {
	Plan *format.Plan `json:"plan"`
}

// planFile returns the name of the file that caches the JSON decoding plan for the named columns. The name also
// depends on whether bad rows are skipped, because that can change the plan.
func (d *dataset) planFile(names []string) string {
	return "plan-" + scanlog.Key(d.variantKey, d.listing, fmt.Sprintf("%q %t", names, d.skips()))[:16] + ".json"
}

// loadPlan returns the cached JSON decoding plan for the named columns, or nil if there is none.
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

// storePlan caches the JSON decoding plan for the named columns. A nil plan clears the cached one. Errors are
// ignored, because the plan can be rebuilt.
func (d *dataset) storePlan(names []string, plan *format.Plan) {
	if x := d.opts.survey; x != nil {
		x.Log.Put(d.planFile(names), plan)
	} else if d.createEntry() == nil {
		_ = cachedir.WriteJSON(filepath.Join(d.dir, d.planFile(names)), planNote{plan})
	}
}

// requestedColumns returns the sorted names of the source columns that the user requested, or nil if all columns are
// read.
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

// missingColumns returns the elements of names that match neither a column nor the parent object of a nested column.
func (d *dataset) absent(names []string) []string {
	columns, _ := decode.ReadColumns(d.columnsDir()) // load has already verified this file
	has := map[string]bool{}
	for _, c := range columns {
		for name := c.Name; name != ""; name = name[:max(0, strings.LastIndexByte(name, '.'))] {
			has[name] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return has[name] })
}

// bufferErrors delays calls to report. Errors passed to add are buffered until flush is called, and are reported
// immediately from then on.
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

// isUnplannedJSON reports whether the dataset may contain JSON and is being read without a format.Plan.
func (d *dataset) unplanned() bool {
	return d.hasJSON && d.opts.mode.Plan == nil
}
