package columns

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// AppendClasses appends the class with the highest logit for each row of b, without
// padding. It fails if a logit is NaN, since any class would then be a guess.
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

// Argmax returns the index of the highest value, the lowest one if there are
// several.
func Argmax(v []float32) int {
	best := 0
	for i, x := range v {
		if x > v[best] {
			best = i
		}
	}
	return best
}
