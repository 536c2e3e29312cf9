package sampler

import (
	"crypto/sha256"
	"fmt"
)

// A mixtureStage is a validated [Stage]: a mixture, and the period in which it applies.
//
// An absolute position is counted across epochs: epoch*length + position. Each stage uses its own epoch length for
// that. If the length changes from 100 to 50 at position 30 of epoch 2, the old stage ends at absolute position 230,
// and the new one starts at absolute position 130.
type mixtureStage struct {
	*mixture                  // has the epoch length, and a component for each source with a positive weight
	sources          []Source // this stage's sources, except those that the last stage no longer has
	startPos, endPos int      // endPos is not set in the last stage
	alone            bool     // the only source was read directly, without a mixture; possible only in the first stage
}

// convertStages validates the stages of a run, and converts them to their internal form. current is the dataset mixture
// that the caller has already built for the last stage.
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
		s.sources = sizes.filterKnown(spec.Sources)
		if err := sizes.update(s.sources, i); err != nil {
			return nil, err
		}
		if i > 0 {
			previous := &converted[i-1]
			if previous.endPos, err = previous.mix.StageEnd(previous.startPos, spec.Epoch, spec.Position); err != nil {
				return nil, err
			}
			s.startPos = s.mix.StageStart(spec.Epoch, spec.Position)
		}
		if spec.Epoch >= s.mix.EpochLimit() {
			return nil, fmt.Errorf("sampler: mixture stage %d cannot start at epoch %d: "+
				"the epoch must be less than %d", i, spec.Epoch, s.mix.EpochLimit())
		}
		converted = append(converted, s)
	}
	return converted, nil
}

// newPastMixture rebuilds the dataset mixture of the completed stage s. The result can count how many samples were
// drawn from each dataset, but cannot look up those samples.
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
	return o, o.setMix()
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

// filterKnown returns the sources that have a recorded size.
func (sizes sourceSizes) filterKnown(sources []Source) (kept []Source) {
	for _, s := range sources {
		if _, ok := sizes[s.ID]; ok {
			kept = append(kept, s)
		}
	}
	return kept
}

// update records the current row count of each source. It returns an error if a source has shrunk, or is empty but has
// a positive weight. stageIndex is used in error messages.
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

// hashStages hashes the start, epoch length and weights of every stage, so that a checkpoint can distinguish runs whose
// mixtures changed differently. converted is the result of convertStages for the same stages.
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
