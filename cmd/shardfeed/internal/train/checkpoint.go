package train

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

// findStart returns the starting point of the run: the beginning or a checkpoint.
func (o *options) findStart(train *images) (loop.Start, error) {
	p, err := loop.FindStartOf(o.checkpoint, train)
	if err == nil && p.Resumed && !o.resume && !restarted() {
		err = fmt.Errorf("directory %s already contains a checkpoint at step %d; "+
			"add --resume to continue from it, or use a different --checkpoint directory", o.checkpoint, p.Updates)
	}
	return p, err
}

// dataVersionOption is the option in a checkpoint that says how the run reads its data. A resumed
// run keeps its version, so that it continues with the same rows and pixels.
//
// Checkpoints of version 1 lack the option. That version ignores EXIF orientation, the class
// names of test data, and the folders val, valid and dev. It treats the rows that a holdout
// leaves as one shard. Beside a folder train, versions 1 and 2 look only for oldTestFolders.
const dataVersionOption = "data-version"

// currentDataVersion is the data version of new runs.
const currentDataVersion = 3

// oldTestFolders are the folders with test data in data version 2. Version 1 has only the first
// two. Checkpoints depend on this list, so it never changes. New runs use package splitname.
var oldTestFolders = []string{"test", "validation", "val", "valid", "dev"}

// dataVersionOf returns the data version of the run with this directory of checkpoints.
func dataVersionOf(dir string) int {
	if dir == "" {
		return currentDataVersion
	}
	var saved map[string]any
	_, err := checkpoint.Peek(dir, checkpoint.Latest, &saved) // findStart reports errors
	options, _ := saved["options"].(map[string]any)
	switch {
	case err == nil && options[dataVersionOption] == nil:
		return 1
	case err == nil && options[dataVersionOption] == "2":
		return 2
	}
	return currentDataVersion
}

// savedOptions returns the options for checkpoints, without passwords and signatures.
func (o *options) savedOptions() map[string]string {
	options := maps.Clone(o.values)
	options["data"] = redact.Path(o.data)
	if !o.dropLast { // the key is stored only by runs that use the flag
		delete(options, "drop-last")
	}
	if o.dataVersion > 1 {
		options[dataVersionOption] = strconv.Itoa(o.dataVersion)
	}
	return options
}

// restarted reports whether a launcher restarted this rank after a failure. It
// then resumes without --resume.
func restarted() bool {
	n, err := strconv.Atoi(os.Getenv("TORCHELASTIC_RESTART_COUNT"))
	return err == nil && n > 0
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
	_, err := o.findStart(train)
	return err
}
