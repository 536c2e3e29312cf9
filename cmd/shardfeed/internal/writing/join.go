package writing

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/storage/write/output"
)

// join verifies that the finished parts of a job are consistent, and converts their shards to a common schema. It
// returns the completion record to store with the output. It is safe to repeat after a crash, and to run in several
// processes concurrently.
func (p *part) join(ctx context.Context, a output.Attempt, parts []output.Part) (receipt []byte, err error) {
	states := make([]state, len(parts))
	for i, recorded := range parts {
		states[i], _, err = decodePartState(p.newState(), recorded)
		if err != nil {
			return nil, err
		}
	}
	if err := p.verifyPeerProbes(states); err != nil {
		return nil, err
	}
	hasRows := slices.ContainsFunc(states, func(s state) bool { return s.Tables > 0 })
	if !hasRows && p.isTemporary { // a temporary write has no transform
		return nil, inputErrorf("nothing to write: the dataset has no rows")
	}
	if !hasRows {
		return nil, errors.Join(inputErrorf("nothing to write: the dataset has no rows, "+
			"or the transform returned None for every row"), a.Clean())
	}
	err = output.Fit(ctx, a, parts, listsAreTensors, 0)
	if _, isClash := errors.AsType[output.Clash](err); isClash {
		return nil, InputError{err}
	}
	if err != nil {
		return nil, err
	}
	receipt, err = stablejson.Marshal(states)
	return append(receipt, '\n'), err
}

// verifyPeerProbes asks Python to check that the job's other parts used the same transform, by sending it their
// probes (output fingerprints). Parts that started simultaneously could not do this check at startup.
func (p *part) verifyPeerProbes(states []state) error {
	probes := []json.RawMessage{nil}
	for i, s := range states {
		if i != p.Part && s.Probe != nil {
			probes = append(probes, s.Probe)
		}
	}
	if len(probes) == 1 || p.Driven {
		return nil
	}
	return p.sendStatus(status{progress: progress{Done: true}, Probes: probes, Dir: p.committer.dir})
}
