package train

import (
	"math/big"
	"strconv"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/sampler"
)

// defaultHoldout is the default of --holdout, and the fraction of all runs whose checkpoints don't record one.
const defaultHoldout = 0.1

// usesHoldout reports whether the run lacks a separate test set, in which case some training rows are held out for
// testing.
func (s datasetPair) usesHoldout() bool { return s.train.dataSplit == s.test.dataSplit }

// holdoutRows shuffles n row indices, and holds out the given fraction of them for testing. The result is
// deterministic.
func holdoutRows(n int, fraction float64) (train, test []int) {
	rows, at := make([]int, n), sampler.Shuffled(n).Epoch(0, 0)
	for i := range rows {
		rows[i] = at(i)
	}
	size := holdoutSize(n, fraction)
	return rows[size:], rows[:size]
}

// holdoutSize returns fraction × n, rounded up. It computes with the decimal number that the user typed, because
// 0.07 × 100 is slightly more than 7 in floating point.
func holdoutSize(n int, fraction float64) int {
	exact, _ := new(big.Rat).SetString(formatFraction(fraction))
	exact.Mul(exact, big.NewRat(int64(n), 1))
	size := int(new(big.Int).Quo(exact.Num(), exact.Denom()).Int64())
	if !exact.IsInt() {
		size++
	}
	return size
}

func formatFraction(fraction float64) string { return strconv.FormatFloat(fraction, 'g', -1, 64) }

// checkHoldout returns an error if --holdout does not apply to the datasets. isSet indicates whether the user set it.
func (o *options) checkHoldout(isSet bool) error {
	train := o.datasets.train
	if !o.datasets.usesHoldout() {
		if isSet {
			return cli.Usagef("--holdout applies only to data without a test split, but the run is tested on %s; omit --holdout", o.datasets.test.dataSplit)
		}
		return nil
	}
	if holdoutSize(train.rows, o.holdout) == train.rows {
		return cli.Usagef("--holdout %v leaves nothing to train on, because %s has only %s; use a smaller fraction, or more data",
			o.holdout, train.dataSplit, cli.Count(train.rows, "row"))
	}
	return nil
}
