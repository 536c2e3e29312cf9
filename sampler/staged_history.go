package sampler

import (
	"crypto/sha256"
	"fmt"
	"math"
)

// A mixtureStage is a validated [Stage]: a mixture, and the period in which it applies.
//
// A time is a position counted across epochs: epoch*length + position. Each stage uses its own epoch length for that.
// If the length changes from 100 to 50 at position 30 of epoch 2, the old stage ends at time 230,
// and the new one starts at time 130.
type mixtureStage struct {
	*mixture                  // has the epoch length, and a component for each source with a positive weight
	sources          []Source // this stage's sources, except those that the last stage no longer has
	startPos, endPos int      // endPos is not set in the last stage
	alone            bool     // the only source was read directly, without a mixture; possible only in the first stage
}

// maxAbsPos limits times, so that arithmetic on them cannot overflow an int. It is 2^61 on 64-bit systems.
const maxAbsPos = math.MaxInt/4 + 1

// convertStages validates the stages of a run and converts them. current is the mixture of the last one.
func convertStages(stages []Stage, current *mixture) (converted []mixtureStage, err error) {
	last := len(stages) - 1
	sizes := newSourceSizes(stages[last].Sources)
	for i, spec := range stages {
		s := mixtureStage{mixture: current, alone: spec.Alone && i == 0}
		if i < last {
			if s.mixture, err = newPastMixture(spec); err != nil {
				return nil, err
			}
		}
		s.sources = sizes.filter(spec.Sources)
		if err := sizes.update(s.sources, i); err != nil {
			return nil, err
		}
		if i > 0 {
			if err := converted[i-1].setEnd(spec.Epoch, spec.Position); err != nil {
				return nil, err
			}
			s.setStart(spec.Epoch, spec.Position)
		}
		if spec.Epoch >= s.epochLimit() {
			return nil, fmt.Errorf("sampler: mixture stage %d cannot start at epoch %d: "+
				"the epoch must be less than %d", i, spec.Epoch, s.epochLimit())
		}
		converted = append(converted, s)
	}
	return converted, nil
}

// newPastMixture returns the mixture of an earlier stage. It can only be used to count draws, not to read samples.
func newPastMixture(s Stage) (*mixture, error) {
	if s.Length < 1 {
		return nil, fmt.Errorf("sampler: invalid Stage.Length %d: "+
			"every stage except the last must specify its number of samples per epoch", s.Length)
	}
	o := &mixture{length: s.Length}
	for _, source := range s.Sources {
		if source.Weight > 0 {
			o.components = append(o.components, &component{Dataset: source.Dataset, sourceID: uint64(source.ID)})
		}
	}
	return o, o.divideIntoRounds()
}

// epochLimit returns the first epoch whose times could exceed maxAbsPos.
func (s *mixtureStage) epochLimit() int { return maxAbsPos / s.length }

// setStart sets the start of the stage. If its epochs are too short for the position, it starts with the next epoch.
func (s *mixtureStage) setStart(epoch, position int) {
	s.startPos = epoch*s.length + min(position, s.length)
}

// setEnd sets the end of the stage, which is where the next one starts.
func (s *mixtureStage) setEnd(epoch, position int) error {
	s.endPos = epoch*s.length + position
	validEpoch := epoch >= 0 && epoch < s.epochLimit()
	validPosition := position >= 0 && position <= s.length
	if !validEpoch || !validPosition || s.endPos < s.startPos {
		return fmt.Errorf("sampler: a mixture stage cannot start at position %d of epoch %d: "+
			"the position must be 0 to %d, the epoch must be 0 to %d, and a stage must not start before the previous one",
			position, epoch, s.length, s.epochLimit()-1)
	}
	return nil
}

// sourceSizes tracks the row counts of the last stage's sources through the earlier stages. The keys are source IDs.
// Other sources are no longer read, so only their weights matter.
type sourceSizes map[int]int

func newSourceSizes(lastSources []Source) sourceSizes {
	sizes := sourceSizes{}
	for _, s := range lastSources {
		sizes[s.ID] = 0
	}
	return sizes
}

// filter returns those of the given sources that are part of the last stage.
func (sizes sourceSizes) filter(sources []Source) (kept []Source) {
	for _, s := range sources {
		if _, ok := sizes[s.ID]; ok {
			kept = append(kept, s)
		}
	}
	return kept
}

// update records the row counts in the given stage. It fails if a source has shrunk, or has a weight but no samples.
func (sizes sourceSizes) update(sources []Source, stageIndex int) error {
	for _, s := range sources {
		if s.Rows < sizes[s.ID] {
			return fmt.Errorf("sampler: source %d has %d rows in mixture stage %d, but previously had %d; "+
				"rows cannot be removed from a source during a run", s.ID, s.Rows, stageIndex, sizes[s.ID])
		}
		if s.Weight > 0 && s.isEmpty() {
			return fmt.Errorf("sampler: source %d has a positive weight in mixture stage %d, but contains no samples",
				s.ID, stageIndex)
		}
		sizes[s.ID] = s.Rows
	}
	return nil
}

func (s Source) isEmpty() bool { return s.Rows == 0 || (s.Order != nil && s.Order.Len() == 0) }

// hashStages returns a hash for the order's name, so that runs with different stages get different names.
// history is the result of convertStages for the given stages.
func hashStages(stages []Stage, converted []mixtureStage) []byte {
	h := sha256.New()
	for i, spec := range stages {
		fmt.Fprintln(h, spec.Epoch, spec.Position, converted[i].length, converted[i].alone)
		for _, s := range spec.Sources {
			fmt.Fprintln(h, s.ID, s.Weight)
		}
	}
	return h.Sum(nil)
}
