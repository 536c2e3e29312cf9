package train

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

// find returns the starting point of the run: the beginning or a checkpoint.
func (o *options) find(train *images) (loop.Start, error) {
	p, err := loop.FindStart(o.checkpoint, train.Sampler())
	if advice := train.Table().OldRows(); err != nil && advice != "" && strings.Contains(err.Error(), ", now "+train.Sampler().Order.String()) {
		err = fmt.Errorf("%w: %s", err, advice)
	}
	if err == nil && p.Resumed && !o.resume && !restarted() {
		err = fmt.Errorf("--checkpoint %s holds a run at step %d: add --resume to continue it, or use another directory", o.checkpoint, p.Updates)
	}
	return p, err
}

// dataVersion is the option in a checkpoint that says how the run reads its data. A resumed run
// keeps its version, so that it goes on with the same rows and pixels.
//
// Checkpoints of version 1 lack the option. That version ignores EXIF orientation, the class
// names of test data, and the folders val, valid and dev. It treats the rows that a holdout
// leaves as one shard. Beside a folder train, versions 1 and 2 look only for oldTestFolders.
const dataVersion = "data-version"

// oldVersion returns the data version of the checkpoint in a directory if that is 1 or 2, or else 0.
func oldVersion(dir string) int {
	if dir == "" {
		return 0
	}
	var saved map[string]any
	_, err := checkpoint.Peek(dir, checkpoint.Latest, &saved) // find reports errors
	options, _ := saved["options"].(map[string]any)
	switch {
	case err == nil && options[dataVersion] == nil:
		return 1
	case err == nil && options[dataVersion] == "2":
		return 2
	}
	return 0
}

// savedOptions returns the options for checkpoints, without passwords and signatures.
func (o *options) savedOptions() map[string]string {
	options := maps.Clone(o.values)
	options["data"] = redact.Path(o.data)
	if o.version2 {
		options[dataVersion] = "2"
	} else if !o.version1 {
		options[dataVersion] = "3"
	}
	return options
}

// restarted reports whether a launcher restarted this rank after a failure. It
// then resumes without --resume.
func restarted() bool {
	n, err := strconv.Atoi(os.Getenv("TORCHELASTIC_RESTART_COUNT"))
	return err == nil && n > 0
}

// check checks the data, the model and the checkpoint before ranks are started,
// so that a mistake is reported once and not by each rank.
func (o *options) check(ctx context.Context, nproc int) error {
	if o.globalBatch < nproc {
		return cli.Usagef("--global-batch is %d, less than --nproc, which is %d: each rank needs at least one sample a step", o.globalBatch, nproc)
	}
	train, test, err := o.openData(ctx, 0, nproc, nil)
	if err != nil {
		return err
	}
	if _, err = o.net(train, nil); err == nil {
		err = o.checkCheckpoint(train)
	}
	return errors.Join(err, train.Close(), test.Close())
}

// checkCheckpoint checks that the run can resume from its checkpoint and save
// others. It releases the lock for rank 0.
func (o *options) checkCheckpoint(train *images) error {
	if o.checkpoint != "" && o.launch.Node == 0 {
		if err := checkpoint.Lock(o.checkpoint); err != nil && !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
		defer checkpoint.Unlock(o.checkpoint)
	}
	_, err := o.find(train)
	return err
}
