package nn

import (
	"math"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

// newPaddedBatch returns a three-row batch with the given columns. The last row is padding.
func newPaddedBatch(t *testing.T, columns ...batch.Column) *batch.Batch {
	t.Helper()
	b, err := batch.From(batch.Step{Samples: []int{0, 1, 0}, Padded: 1}, columns...)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestRegressorIgnoresPadding(t *testing.T) {
	b := newPaddedBatch(t, batch.Values("input", []float32{1, 2, 3, 4, 50, 60}, 2), batch.Values("target", []uint8{0, 0, 0, 8, 0, 0}, 2))
	m := new(Regressor) // without layers, the output equals the input
	const want = (1 + 4 + 9 + 16) / 4.0
	var score Score
	for range 2 {
		if err := m.Evaluate(t.Context(), b, &score); err != nil {
			t.Fatal(err)
		}
	}
	if score.Rows != 4 || score.MeanLoss() != want {
		t.Errorf("%d rows with a mean loss of %v, want 4 with %v", score.Rows, score.MeanLoss(), want)
	}
	loss, err := m.Step(t.Context(), b, 3, func(int) {})
	if err != nil || loss != want || !slices.Equal(m.dy.Data, []float32{1.5, 3, 4.5, -6}) {
		t.Errorf("loss %v, gradient %v, error %v", loss, m.dy.Data, err)
	}
	y, err := m.Predict(t.Context(), b, nil)
	if err != nil || !slices.Equal(y, []float32{1, 2, 3, 4}) {
		t.Errorf("Predict = %v, %v; want [1 2 3 4], nil", y, err)
	}
}

// If a uint8 column is both the input and the target, as in an autoencoder, the target is scaled in the same way as
// the input.
func TestAutoencoderTargetIsScaledLikeInput(t *testing.T) {
	m := &Regressor{Target: "input"}
	loss, err := m.Step(t.Context(), newPaddedBatch(t, batch.Values("input", []uint8{255, 100, 0})), 1, func(int) {})
	if err != nil || math.Abs(loss) > 1e-12 {
		t.Errorf("Step = %v, %v; want 0, nil", loss, err)
	}
}

func TestRegressorRejectsInvalidTargets(t *testing.T) {
	input := batch.Values("input", make([]float32, 3*12), 3, 2, 2)
	half := batch.Values("target", make([]uint16, 3*12), 12)
	half.Type = batch.Float16
	for want, target := range map[string]batch.Column{
		"":                             batch.Values("target", make([]float64, 3*12), 12),
		"shape [3 2 2] does not match": batch.Values("target", make([]float32, 3)),
		"does not match the shape":     batch.Values("target", make([]float32, 3*12), 2, 2, 3),
		"invalid target column":        half,
	} {
		checkError(t, target.Field.String(), new(Regressor).Evaluate(t.Context(), newPaddedBatch(t, input, target), new(Score)), want)
	}
}
