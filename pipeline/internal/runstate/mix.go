package runstate

import (
	"fmt"
	"slices"
	"strconv"
)

// Mix is the weights and the epoch length of a stage. This package and streamstate both compare
// stages by it.
type Mix struct {
	Weights []int
	Names   []string // for the weights in a message; or nil
	Length  int      // of an epoch; -1 if it doesn't end
}

// Changes describes how the next Mix differs, for a message. Weights with equal ratios don't
// differ.
func (m Mix) Changes(next Mix) (changes []string) {
	if !slices.Equal(m.shares(), next.shares()) {
		changes = append(changes, fmt.Sprintf("the mixture weights changed from %s to %s", m.weightsText(), next.weightsText()))
	}
	if m.Length != next.Length {
		changes = append(changes, fmt.Sprintf("the epoch length changed from %s to %s", m.lengthText(), next.lengthText()))
	}
	return changes
}

func (m Mix) shares() (shares []float64) {
	sum := 0
	for _, weight := range m.Weights {
		sum += weight
	}
	for _, weight := range m.Weights {
		shares = append(shares, float64(weight)/float64(sum))
	}
	return shares
}

func (m Mix) weightsText() (all []string) {
	for i, share := range m.shares() {
		if m.Names == nil {
			all = append(all, fmt.Sprintf("%.6g", share))
		} else if share > 0 {
			all = append(all, fmt.Sprintf("%s: %.6g", m.Names[i], share))
		}
	}
	return all
}

func (m Mix) lengthText() string {
	if m.Length < 0 {
		return "unlimited"
	}
	return strconv.Itoa(m.Length)
}
