package train

import (
	"errors"
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/compare"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/engine/ordername"
	"github.com/shardfeed/shardfeed/sampler"
)

// validate checks the options and parses --compare.
func (o *options) validate() error {
	errs := []error{o.launch.Validate()}
	check := func(name string, value any, valid bool, want string) {
		if !valid {
			errs = append(errs, fmt.Errorf("invalid --%s %v: must be %s", name, value, want))
		}
	}
	atLeast := func(name string, value, minimum int) {
		check(name, value, value >= minimum, fmt.Sprintf("at least %d", minimum))
	}
	atLeast("epochs", o.epochs, 1)
	atLeast("steps", o.steps, 0)
	atLeast("global-batch", o.globalBatch, 1)
	atLeast("classes", o.classes, 2)
	atLeast("image-size", o.imageSize, 0)
	atLeast("warmup", o.warmup, 0)
	atLeast("accumulate", o.accumulate, 1)
	atLeast("checkpoint-every", o.checkpointEvery, 0)
	atLeast("keep", o.keep, 0)
	fraction := func(name string, value float64) {
		check(name, value, value >= 0 && value < 1, "at least 0 and less than 1")
	}
	fraction("momentum", o.momentum)
	fraction("dropout", o.dropout)
	check("holdout", o.holdout, o.holdout > 0 && o.holdout < 1, "greater than 0 and less than 1")
	finite := func(name string, value float64) {
		check(name, value, value >= 0 && !math.IsInf(value, 0), "a finite, non-negative number")
	}
	finite("lr", o.lr)
	finite("weight-decay", o.weightDecay)
	finite("clip-norm", o.clipNorm)
	finite("clip-value", o.clipValue)
	check("first-bucket-mb", o.firstBucket, o.firstBucket > 0 && !math.IsInf(o.firstBucket, 0), "a finite, positive number")
	check("bucket-mb", o.bucket, o.bucket > 0 && !math.IsInf(o.bucket, 0), "a finite, positive number")
	check("timeout", o.timeout, o.timeout >= 0, "a non-negative duration such as 30s")
	_, err := ordername.Parse(o.order, nil, 1, o.lanes)
	if err != nil && (o.order != engine.StreamingAuto || o.lanes != 0) {
		errs = append(errs, fmt.Errorf("invalid --order %q: %w", o.order, err))
	}
	if _, err := sampler.ParseTail(o.tail); err != nil {
		errs = append(errs, fmt.Errorf("invalid --tail %q: %w", o.tail, err))
	}

	rejectIf := func(invalid bool, format string, args ...any) {
		if invalid {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	rejectIf(o.augment && o.imageSize == 0, "--augment requires --image-size, which is the size of the random crops")
	rejectIf(o.nesterov && (o.momentum == 0 || o.optimizer != "sgd"), "--nesterov requires --optimizer sgd and a positive --momentum")
	rejectIf(o.syncBN && o.model == "mlp", "--syncbn requires --model cnn, resnet, resnet18 or resnet34; "+
		"model %s has no batch norm layers", o.model)
	rejectIf(o.checkpoint == "" && (o.resume || o.checkpointEvery > 0), "--resume and --checkpoint-every require --checkpoint DIR")
	if o.compare == "" {
		rejectIf(o.out != "", "--out requires --compare")
		return errors.Join(errs...)
	}
	o.compareEntries, err = compare.ParseEntries(o.compare)
	errs = append(errs, err)
	rejectIf(o.out == "", "--compare requires --out DIR")
	rejectIf(o.checkpoint != "" || o.samplesLog != "", "--compare cannot be combined with --checkpoint or --samples-log")
	rejectIf(o.syncBN, "--syncbn cannot be combined with --compare; add +syncbn to individual entries instead, such as 1,2,2+syncbn")
	rejectIf(o.isRank(), "--compare starts its own ranks and cannot run inside a distributed job; "+
		"run it without --init-method and without a launcher such as torchrun, mpirun or srun")
	return errors.Join(errs...)
}
