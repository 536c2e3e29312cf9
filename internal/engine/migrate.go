package engine

import (
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file resumes from the cursors of earlier releases, whose rows or description may have been corrected since.

// resumeOnCorrectedRows is like resumeAtStepBoundary for a cursor of an earlier release, which read different rows or labels
// from the same files. The old rows cannot be restored, so with Config.AllowChanges the run keeps its position even if
// the saved order no longer applies.
func (r resumer) resumeOnCorrectedRows(c sampler.Cursor) (*samplingPlan, sampler.Cursor, error) {
	if !r.cfg.AllowChanges {
		return nil, c, fault.Optionf("sampler: %s; to continue on the corrected dataset, set Config.AllowChanges", r.correction)
	}
	warning := fmt.Sprintf("%s; the run continues on the corrected dataset, so the current epoch may repeat or miss rows, "+
		"and a split of the dataset may hold out rows that were already trained on", r.correction)
	r.correction = ""
	next, at, err := r.resumeAtStepBoundary(c)
	if err == nil {
		r.cfg.warnResume(warning)
	}
	if err == nil || r.set.HasStreams() { // a stream has its own ways to continue with other files
		return next, at, err
	}
	return r.keepPosition(c, warning)
}

// splitCorrections returns a correction if cursor c was saved for a program that now splits its dataset earlier, as the
// error about overlapping splits advises.
func (r resumer) splitCorrections(c sampler.Cursor) []correction.Correction {
	if r.set.HasStreams() || !r.canUseHistory(c) {
		return nil
	}
	if saved, err := runstate.Parse(c.Order); err != nil || !saved.SplitsLaterThan(r.initialPlan.runState) {
		return nil
	}
	return []correction.Correction{correction.SplitFirst}
}

// roundedSharesCorrection says why a cursor that roundedOrders.migrate has recognized was saved for different rows.
const roundedSharesCorrection = "the state was saved by shardfeed v0.13.0 or earlier, which rounded a source's share of " +
	"the mixture by more than 1% in every epoch; the source now gets its share across epochs"

// roundedOrders identifies the sampling orders that v0.13.0 used for a dataset whose shares have been corrected since.
// It maps the text that such a cursor contains to the text for the corrected order.
type roundedOrders map[string]string

// findRoundedOrders compares plan, the initial sampling plan for set, with the plan that v0.13.0 made.
func findRoundedOrders(c Config, set *view.Set, plan *samplingPlan) (orders roundedOrders, err error) {
	var released *samplingPlan
	set.WithRoundedShares(func() { released, err = newSamplingPlan(c, set) })
	if released == nil {
		return nil, err
	}
	orders = roundedOrders{}
	current := plan.orderNames()
	for i, name := range released.orderNames() {
		if name != current[i] {
			orders[name] = current[i]
		}
	}
	return orders, nil
}

// orderChecksum matches the text that identifies the order of a dataset that is mixed with streams.
var orderChecksum = lazy.Regexp(`rows in the order [0-9a-f]+`)

// orderNames returns the parts of the plan's cursors that identify the orders of datasets other than streams.
func (p *samplingPlan) orderNames() []string {
	order := p.sampler.Cursor(0, 0).Order
	if p.stream != nil {
		return orderChecksum().FindAllString(order, -1)
	}
	name, _, _ := strings.Cut(order, " over ")
	return []string{name}
}

// migrate reports whether order, the Order of a cursor, contains one of the orders in o. With streams, it also replaces
// them by the corrected orders, because the streams could otherwise not continue from their saved positions.
func (o roundedOrders) migrate(order string, hasStreams bool) (migrated string, isRounded bool) {
	for rounded, corrected := range o {
		isRounded = isRounded || strings.Contains(order, rounded)
		if hasStreams {
			order = strings.ReplaceAll(order, rounded, corrected)
		}
	}
	return order, isRounded
}
