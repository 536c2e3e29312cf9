package train

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

// findStart returns the position at which training starts: the latest checkpoint if there is one, or else the
// beginning. An existing checkpoint is an error unless --resume is set or the rank was restarted.
func (o *options) findStart(train *imagePipeline) (loop.Start, error) {
	p, err := loop.FindStartOf(o.checkpoint, train)
	hasCheckpoint := err == nil && p.Resumed
	mayResume := o.resume || wasRestarted()
	if hasCheckpoint && !mayResume {
		err = fmt.Errorf("directory %s already contains a checkpoint at step %d; "+
			"add --resume to continue from it, or use a different --checkpoint directory", o.checkpoint, p.Updates)
	}
	return p, err
}

// dataVersionOption is the checkpoint key for the data version, which determines how a run reads its dataset. A
// resumed run keeps its original version, so that it continues with the same rows and pixels.
//
// Version 1 checkpoints lack this key. Version 1 ignores EXIF orientation, unknown classes in the test data, and the
// val, valid and dev directories. After holding out test rows, it treats the remaining rows as a single shard. Next
// to a train directory, versions 1 and 2 look for test data only in legacyTestDirs.
const dataVersionOption = "data-version"

// currentDataVersion is the version of the dataset loading behavior that new runs use. See dataVersionOption.
const currentDataVersion = 3

// legacyTestDirs lists the directories searched for test data when resuming a run with data version 2. Version 1 uses
// only the first two. Existing checkpoints depend on this list, so it must not change. New runs use package splitname
// instead.
var legacyTestDirs = []string{"test", "validation", "val", "valid", "dev"}

// readDataVersion returns the version of the dataset loading behavior recorded in the latest checkpoint in dir, or
// currentDataVersion if there is no valid checkpoint.
func readDataVersion(dir string) (int, error) {
	if dir == "" {
		return currentDataVersion, nil
	}
	var saved map[string]any
	_, err := checkpoint.Peek(dir, checkpoint.Latest, &saved) // findStart reports a corrupt checkpoint
	options, _ := saved["options"].(map[string]any)
	switch {
	case fault.IsStorageFailure(err):
		return 0, err
	case err == nil && options[dataVersionOption] == nil:
		return 1, nil
	case err == nil && options[dataVersionOption] == "2":
		return 2, nil
	}
	return currentDataVersion, nil
}

// savedOptions returns the options to store in checkpoints. Passwords and signatures are removed from the dataset
// URL.
func (o *options) savedOptions() map[string]string {
	options := maps.Clone(o.flagValues)
	options["data"] = redact.Path(o.data)
	delete(options, "bind-cpus")     // it does not affect the results
	delete(options, "allow-changes") // it applies only to one resume
	if !o.dropLast {                 // the key is stored only by runs that use the flag
		delete(options, "drop-last")
	}
	if o.dataVersion > 1 {
		options[dataVersionOption] = strconv.Itoa(o.dataVersion)
	}
	return options
}

// wasRestarted reports whether a launcher restarted this rank after a failure. A restarted rank resumes from its
// checkpoint even without --resume.
func wasRestarted() bool {
	n, err := strconv.Atoi(os.Getenv("TORCHELASTIC_RESTART_COUNT"))
	return err == nil && n > 0
}

// checkCheckpoint verifies that the checkpoint directory can be locked and that any existing checkpoint can be
// resumed. It releases the lock before returning, so that rank 0 can acquire it.
func (o *options) checkCheckpoint(train *imagePipeline) error {
	if o.checkpoint != "" && o.launch.Node == 0 {
		if err := checkpoint.Lock(o.checkpoint); err != nil && !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
		defer checkpoint.Unlock(o.checkpoint) // if this fails, the lock ends with the process
	}
	_, err := o.findStart(train)
	return err
}
