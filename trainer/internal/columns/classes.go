package columns

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// AppendClasses appends the class with the highest logit for each non-padding row of b. It returns an error if any
// logit is NaN, because the prediction would be meaningless.
func AppendClasses(classes []int, b *batch.Batch, logits []float32) ([]int, error) {
	width := len(logits) / max(1, b.Rows())
	if i := slices.IndexFunc(logits, func(x float32) bool { return math.IsNaN(float64(x)) }); i >= 0 {
		return classes, fmt.Errorf("cannot predict a class: the model's output for sample %d is NaN; "+
			"check the input and the model's weights", b.Samples[i/width])
	}
	for row := range b.Rows() {
		classes = append(classes, Argmax(logits[row*width:][:width]))
	}
	return classes, nil
}

// Argmax returns the index of the largest value in v. Ties are resolved in favor of the lowest index.
func Argmax(v []float32) int {
	best := 0
	for i, x := range v {
		if x > v[best] {
			best = i
		}
	}
	return best
}
