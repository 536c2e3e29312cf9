package runstate

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
)

// Mix contains the weights and the epoch length of a mixture. It is used to tell the user how they have
// changed since a state was saved.
type Mix struct {
	Weights []int
	Names   []string // the source names that label the weights in messages; may be nil
	Length  int      // the number of samples in an epoch, or -1 if it is unlimited
}

// Changes returns a description of each difference between m and next. Weights are normalized before comparing.
func (m Mix) Changes(next Mix) (changes []string) {
	if !slices.Equal(m.normalizedWeights(), next.normalizedWeights()) {
		changes = append(changes, fmt.Sprintf("the mixture weights changed from %s to %s", m.formatWeights(), next.formatWeights()))
	}
	if m.Length != next.Length {
		changes = append(changes, fmt.Sprintf("the epoch length changed from %s to %s", m.formatLength(), next.formatLength()))
	}
	return changes
}

// normalizedWeights returns the weights, scaled so that they sum to 1.
func (m Mix) normalizedWeights() (shares []float64) {
	sum := intmath.Sum(m.Weights)
	for _, weight := range m.Weights {
		shares = append(shares, float64(weight)/float64(sum))
	}
	return shares
}

// formatWeights formats the normalized weights. If the sources have names, it omits those with weight 0.
func (m Mix) formatWeights() (all []string) {
	for i, share := range m.normalizedWeights() {
		if m.Names == nil {
			all = append(all, fmt.Sprintf("%.6g", share))
		} else if share > 0 {
			all = append(all, fmt.Sprintf("%s: %.6g", m.Names[i], share))
		}
	}
	return all
}

func (m Mix) formatLength() string {
	if m.Length < 0 {
		return "unlimited"
	}
	return strconv.Itoa(m.Length)
}
