package sampler

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
)

// Drawn counts the samples that a [Staged] order has drawn up to the given epoch and position.
// A stage is a period with fixed sources and weights, and result[i][id] is the count for the source
// with that Source.ID in stage i. Programs should use pipeline.Consumed instead.
//
// The sources only need an ID and a weight, and every stage must have a Length. If the sources use
// streaming orders, pass their global batch size as slots, and set evenly if any of the orders is
// [StreamingEvenly]. Otherwise pass 0 as slots.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func Drawn(stages []Stage, slots int, evenly bool, seed uint64, epoch, position int) ([]map[int]int, error) {
	drawn := make([]map[int]int, len(stages))
	for i, spec := range stages {
		s, err := newMixtureStage(spec, i)
		if err != nil {
			return nil, err
		}
		// A stage ends where the next one starts. The last one ends at the requested position.
		if i+1 < len(stages) {
			err = s.setEnd(stages[i+1].Epoch, stages[i+1].Position)
		} else {
			err = s.setEnd(epoch, min(position, s.length))
		}
		if err != nil {
			return nil, err
		}
		drawn[i] = s.drawsBySource(newSchedule(s.mixture, slots, evenly, seed))
	}
	return drawn, nil
}

// newMixtureStage validates spec and converts it to its internal form, leaving the end position unset. i is the index
// of the stage, for error messages.
func newMixtureStage(spec Stage, i int) (mixtureStage, error) {
	mixture, err := newPastMixture(spec)
	if err != nil {
		return mixtureStage{}, err
	}
	s := mixtureStage{mixture: mixture}
	validEpoch := spec.Epoch >= 0 && spec.Epoch < s.epochLimit()
	if !validEpoch || spec.Position < 0 {
		return mixtureStage{}, fmt.Errorf("sampler: mixture stage %d cannot start at position %d of epoch %d: "+
			"Stage.Position must be at least 0, and Stage.Epoch must be between 0 and %d",
			i, spec.Position, spec.Epoch, s.epochLimit()-1)
	}
	s.setStart(spec.Epoch, spec.Position)
	return s, nil
}

// drawsBySource returns the number of samples drawn from each dataset during the stage, keyed by Source.ID. schedule
// determines which dataset each sample is drawn from.
func (s *mixtureStage) drawsBySource(schedule schedule) map[int]int {
	// atStart(i) and atEnd(i) return the draws from the i-th source up to that moment, with one count for each
	// row of the global batch.
	atStart, atEnd := schedule.drawsBefore(s.startPos), schedule.drawsBefore(s.endPos)
	draws := map[int]int{}
	for i, c := range s.components {
		draws[int(c.sourceID)] = intmath.Sum(atEnd(i)) - intmath.Sum(atStart(i))
	}
	return draws
}
