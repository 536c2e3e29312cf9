package train

import (
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// verification is a background task that verifies shard checksums during the first epoch.
type verification struct {
	cancel context.CancelCauseFunc
	done   chan struct{}
	err    error
}

// startVerification starts verifying the datasets' checksums in the background. Only the first rank on each machine
// does the work. The returned context is canceled if a shard is corrupt. The caller must stop the verification when
// done.
func startVerification(ctx context.Context, world rendezvous.World, sets ...*imagePipeline) (context.Context, *verification) {
	if world.LocalRank > 0 {
		sets = nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	v := &verification{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(v.done)
		for _, set := range sets {
			if v.err = set.Table().Verify(ctx); v.err != nil {
				cancel(v.err)
				return
			}
		}
	}()
	return ctx, v
}

// wait blocks until all shards have been verified or verification fails, and returns any error.
func (v *verification) wait() error {
	<-v.done
	return v.err
}

func (v *verification) stop() {
	v.cancel(nil)
	<-v.done
}

// checkLabels returns an error if any label is out of range for --classes. Without this check, training would fail
// only on reaching that sample. The rows are divided among the ranks on each machine.
func (o *options) checkLabels(ctx context.Context, world rendezvous.World) error {
	err := o.checkSplitLabels(ctx, o.datasets.train.dataSplit, world.LocalRank, world.LocalSize)
	if err == nil && !o.datasets.usesHoldout() {
		err = o.checkSplitLabels(ctx, o.datasets.test.dataSplit, world.LocalRank, world.LocalSize)
	}
	return err
}

// checkSplitLabels checks that the labels in data are in range. The rows are divided evenly among numRanks ranks, and
// only the portion assigned to rank is checked.
func (o *options) checkSplitLabels(ctx context.Context, data dataSplit, rank, numRanks int) (err error) {
	path := data.path
	set, err := o.input.Open(ctx, path, storage.Options{Split: data.split, Columns: []string{"label"}, Warn: ignoreWarning})
	if err != nil {
		return err
	}
	defer cli.CaptureClose(&err, set.Close)
	const rowsPerRead = 1 << 16
	var labels []int
	end := set.Len() * (rank + 1) / numRanks
	for first := set.Len() * rank / numRanks; first < end; first += rowsPerRead {
		b, err := input.ReadRows(ctx, set, first, min(rowsPerRead, end-first))
		if err != nil {
			return err
		}
		labels = batch.Append(labels[:0], b.Column("label"))
		b.Release()
		for row, label := range labels {
			if label < 0 || label >= o.classes {
				return fmt.Errorf("%s: sample %d has label %d, which is out of range [0, %d]; "+
					"fix the label, or set --classes to the number of classes", path, first+row, label, o.classes-1)
			}
		}
	}
	return nil
}

// preflight validates the dataset, the model, its weights and the checkpoint before the ranks are started, so that an
// error is reported once rather than by every rank.
func (o *options) preflight(ctx context.Context, nproc int) error {
	if o.globalBatch < nproc {
		return cli.Usagef("--global-batch (%d) must be at least --nproc (%d) so that every rank gets "+
			"a sample in each step", o.globalBatch, nproc)
	}
	train, test, err := o.openData(ctx, 0, nproc, nil)
	if err != nil {
		return err
	}
	net, err := o.buildNetwork(train, nil)
	if err == nil {
		_, err = o.loadWeights(&nn.Classifier{Net: net}, net)
	}
	if err == nil {
		err = o.checkCheckpoint(train)
	}
	return errors.Join(err, train.Close(), test.Close())
}
