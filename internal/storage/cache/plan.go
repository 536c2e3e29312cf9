package cache

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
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
	plan          *format.Plan
	err           error
	reportSkipped func() // reports the skipped rows; called only if this attempt is chosen
}

// open opens the dataset. It first tries without a JSON decoding plan, then if necessary with a plan for all columns,
// and finally with a plan for only the requested columns.
func (p planner) open(ctx context.Context) planAttempt {
	base := p.newAttempt(ctx, nil)
	if base.err != nil {
		return base
	}
	a := base
	hasPlan := func() bool { return p.hasJSON && base.loadPlan(nil) != nil } // another process may store a plan at any time
	if !hasPlan() {
		a.err = a.load(a.ctx)
	}
	if !p.hasJSON {
		return a
	}
	if x := p.opts.indexScan; x != nil && x.Parts > 1 && errors.Is(a.err, format.ErrIrregular) {
		a.err = errShareDone // building a plan requires all files
		return a
	}
	if hasPlan() || errors.Is(a.err, format.ErrIrregular) {
		a = p.openWithPlan(ctx, base.dataset, nil)
	}
	names := p.requestedColumns()
	if len(names) == 0 {
		return a
	} else if errors.Is(a.err, format.ErrInColumn) {
		return p.openWithPlan(ctx, base.dataset, names)
	} else if a.err != nil {
		return a
	}
	missing := a.missingColumns(names)
	if len(missing) == 0 {
		return a
	}
	// A missing column may be inside a JSON object that is used as a map, or may contain only nulls. More often its
	// name is a typo, which does not justify rereading a large dataset.
	isWorthRereading := a.totalBytes() <= MaxEagerBytes || a.plan != nil && slices.ContainsFunc(missing, a.plan.IsInsideJSON)
	if isWorthRereading {
		if only := p.openWithPlan(ctx, base.dataset, names); only.err == nil && len(only.missingColumns(names)) == 0 {
			return only
		}
	}
	return a
}

func (p planner) newAttempt(ctx context.Context, plan *format.Plan) planAttempt {
	a, opts := planAttempt{plan: plan, reportSkipped: func() {}}, p.opts
	if p.hasJSON && opts.Skipped != nil {
		opts.Skipped, a.reportSkipped = bufferErrors(opts.Skipped)
	}
	if opts.SkipBad > 0 {
		opts.mode.Skip = newSkipFunc(opts)
	}
	if a.dataset, a.err = newDataset(ctx, p.input, opts, plan); a.err == nil {
		a.reuseExistingEntry()
	}
	return a
}

// openWithPlan opens the dataset with a JSON decoding plan for the named columns, or for all columns if names is nil.
// base is the same dataset without a plan; the plan is cached in its entry.
func (p planner) openWithPlan(ctx context.Context, base *dataset, names []string) planAttempt {
	plan := base.loadPlan(names)
	if plan == nil {
		var err error
		set := format.Set{Files: p.files, Options: p.opts.Format, Mode: format.Mode{Whole: p.opts.Read.WholeColumns()}}
		set.Mode.Skip = func(*format.RowError) error { return nil } // bad rows are reported later, during decoding
		if plan, err = json.NewPlan(ctx, p.format, set, names); err != nil {
			return planAttempt{err: fmt.Errorf("shards: %w", err), reportSkipped: func() {}}
		}
		base.storePlan(names, plan)
	}
	if names == nil && p.opts.indexScan == nil {
		for i := range base.meta.Chunks {
			_ = cachedir.RemoveChunk(base.chunkDir(i)) // on failure, the chunk is evicted eventually
		}
	}
	a := p.newAttempt(ctx, plan)
	if a.err == nil {
		a.err = a.load(a.ctx)
	}
	if errors.Is(a.err, format.ErrIrregular) {
		base.storePlan(names, nil) // a failed download may have produced an incomplete plan
	}
	return a
}

// planRecord is the JSON file format for a cached format.Plan.
type planRecord struct {
	Plan *format.Plan `json:"plan"`
}

// planFile returns the name of the file that caches the JSON decoding plan for the named columns. The name also
// depends on whether bad rows are skipped, because that can change the plan.
func (d *dataset) planFile(names []string) string {
	return "plan-" + scanlog.Key(d.variantKey, d.listingHash, stabletext.Sprintf("%q %t", names, d.skipsBadRows()))[:16] + ".json"
}

// loadPlan returns the cached JSON decoding plan for the named columns, or nil if there is none.
func (d *dataset) loadPlan(names []string) (plan *format.Plan) {
	if x := d.opts.indexScan; x != nil {
		x.Log.Get(d.planFile(names), &plan)
		return plan
	}
	for _, dir := range append([]string{d.dir}, d.relatedEntries()...) {
		var stored planRecord
		err := cachedir.ReadJSON(slashpath.Join(dir, d.planFile(names)), &stored)
		if err == nil {
			return stored.Plan
		} else if dir == d.dir {
			d.warnIfCorrupt(err)
		}
	}
	return nil
}

// storePlan caches the JSON decoding plan for the named columns. A nil plan clears the cached one. Errors are
// ignored, because the plan can be rebuilt.
func (d *dataset) storePlan(names []string, plan *format.Plan) {
	if x := d.opts.indexScan; x != nil {
		x.Log.Put(d.planFile(names), plan)
	} else if d.createEntry() == nil {
		_ = cachedir.WriteJSON(slashpath.Join(d.dir, d.planFile(names)), planRecord{plan}) // the plan can be made again
	}
}

// requestedColumns returns the sorted names of the source columns that the user requested, or nil if all columns are
// read.
func (p planner) requestedColumns() []string {
	read := p.opts.Read
	matrices := slices.Collect(maps.Values(read.Matrices))
	if len(read.Columns) == 0 || read.CatchAllMatrix() != "" {
		return nil
	}
	names := slices.DeleteFunc(slices.Clone(read.Columns), func(name string) bool { return read.Matrices[name] != nil })
	names = slices.Concat(append(matrices, names)...)
	slices.Sort(names)
	return names
}

// missingColumns returns the elements of names that match neither a column nor the parent object of a nested column.
func (d *dataset) missingColumns(names []string) []string {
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
func bufferErrors(report func(error)) (add func(error), flush func()) {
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
func (d *dataset) isUnplannedJSON() bool {
	return d.hasJSON && d.opts.mode.Plan == nil
}
