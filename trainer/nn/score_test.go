package nn_test

import (
	"context"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

func TestRegressionLossIsAveragedAcrossRanks(t *testing.T) {
	scores := []nn.Score{{Loss: 6, Rows: 3}, {}, {Loss: 4, Rows: 1}}
	err := local.Spawn(t.Context(), len(scores), func(ctx context.Context, g *local.Group) error {
		sum, err := scores[g.Rank()].Sum(ctx, g)
		if sum.Rows != 4 || sum.MeanLoss() != 2.5 || sum.Classes != nil {
			t.Errorf("sum %+v with the mean loss %v, want 4 rows and 2.5", sum, sum.MeanLoss())
		}
		return err
	}).Wait()
	if err != nil {
		t.Fatal(err)
	}
}
