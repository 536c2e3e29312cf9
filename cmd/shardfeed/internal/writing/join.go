package writing

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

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
		return nil, refuse("nothing to write: the dataset has no rows")
	}
	if !hasRows {
		return nil, errors.Join(refuse("nothing to write: the dataset has no rows, "+
			"or the transform returned None for every row"), a.Clean())
	}
	if p.isReleased() {
		err = fitTables(ctx, a, parts)
	} else {
		err = output.Fit(ctx, a, parts, listsAreTensors, 0)
	}
	if _, isClash := errors.AsType[output.Clash](err); isClash {
		return nil, Refusal{err}
	}
	if err != nil {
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
