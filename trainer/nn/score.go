package nn

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/trainer"
)

// Score is the result of an evaluation. The zero Score is empty.
type Score struct {
	Classes []Tally // by label; empty for a model without classes
	Loss    float64 // sum of the loss of all rows
	// Rows counts the rows in Loss for a model without classes, such as a
	// regression. If it is 0, the rows in Classes count.
	Rows int
}

// Tally counts rows, and how many of them were classified correctly.
type Tally struct{ Rows, Correct int }

// Accuracy returns the fraction of correct rows, or 0 if there are no rows.
func (t Tally) Accuracy() float64 { return float64(t.Correct) / float64(max(t.Rows, 1)) }

// All returns the tally of all classes together.
func (s *Score) All() (all Tally) {
	for _, t := range s.Classes {
		all.Rows += t.Rows
		all.Correct += t.Correct
	}
	return all
}

// MeanLoss returns the mean loss of a row, or 0 for an empty Score.
func (s *Score) MeanLoss() float64 { return s.Loss / float64(cmp.Or(s.Rows, s.All().Rows, 1)) }

// Sum returns the sum of the scores of all ranks of g. All ranks must call it,
// even those that have evaluated nothing.
func (s *Score) Sum(ctx context.Context, g trainer.AllGatherer) (Score, error) {
	const header = 24 // bytes of Loss, Rows and the number of classes
	mine := binary.LittleEndian.AppendUint64(nil, math.Float64bits(s.Loss))
	mine = binary.LittleEndian.AppendUint64(mine, uint64(s.Rows))
	mine = binary.LittleEndian.AppendUint64(mine, uint64(len(s.Classes)))
	for _, t := range s.Classes {
		mine = binary.LittleEndian.AppendUint64(mine, uint64(t.Rows))
		mine = binary.LittleEndian.AppendUint64(mine, uint64(t.Correct))
	}
	all, err := g.AllGather(ctx, mine)
	if err != nil {
		return Score{}, err
	}
	var sum Score
	for rank, theirs := range all {
		if len(theirs) < header || uint64(len(theirs)-header) != 16*binary.LittleEndian.Uint64(theirs[16:]) {
			return Score{}, fmt.Errorf("nn: rank %d sent an invalid Score (%d bytes); check that all ranks call Score.Sum",
				rank, len(theirs))
		}
		sum.Loss += math.Float64frombits(binary.LittleEndian.Uint64(theirs))
		sum.Rows += int(binary.LittleEndian.Uint64(theirs[8:]))
		tallies := theirs[header:]
		for class := range len(tallies) / 16 {
			t := sum.tallyFor(class)
			t.Rows += int(binary.LittleEndian.Uint64(tallies[16*class:]))
			t.Correct += int(binary.LittleEndian.Uint64(tallies[16*class+8:]))
		}
	}
	return sum, nil
}

// tallyFor returns a pointer to the Tally for class, growing s.Classes if necessary.
func (s *Score) tallyFor(class int) *Tally {
	for len(s.Classes) <= class {
		s.Classes = append(s.Classes, Tally{})
	}
	return &s.Classes[class]
}
