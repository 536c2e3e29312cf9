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

// peekCheckpoint returns the latest checkpoint in dir without its tensors, or nil if there is no valid checkpoint. Its
// State is a *map[string]any.
func peekCheckpoint(dir string) (*checkpoint.Checkpoint, error) {
	if dir == "" {
		return nil, nil
	}
	c, err := checkpoint.Peek(dir, checkpoint.Latest, new(map[string]any))
	if fault.IsStorageFailure(err) {
		return nil, err
	} else if err != nil { // findStart reports a corrupt checkpoint
		return nil, nil
	}
	return &c, nil
}

// mayResume reports whether the run may continue from an existing checkpoint.
func (o *options) mayResume() bool { return o.resume || wasRestarted() }

// findStart returns the position at which training starts: the latest checkpoint if there is one, or else the
// beginning. An existing checkpoint is an error unless --resume is set or the rank was restarted.
func (o *options) findStart(train *imagePipeline) (loop.Start, error) {
	p, err := loop.FindStartOf(o.checkpoint, train)
	hasCheckpoint := err == nil && p.Resumed
	if hasCheckpoint && !o.mayResume() {
		err = fmt.Errorf("directory %s already contains a checkpoint at step %d; "+
			"add --resume to continue from it, or use a different --checkpoint directory", o.checkpoint, p.Updates)
	}
	return p, err
}

// savedOptions returns the options to store in checkpoints. Passwords and signatures are removed from the dataset
// URL.
func (o *options) savedOptions() map[string]string {
	options := maps.Clone(o.flagValues)
	options["data"] = redact.Path(o.data)
	delete(options, "bind-cpus")                                                  // it does not affect the results
	delete(options, "allow-changes")                                              // it applies only to one resume
	for _, name := range []string{"augment", "normalize", "holdout", "weights"} { // see checkpointNotes
		delete(options, name)
	}
	if !o.dropLast { // the key is stored only by runs that use the flag
		delete(options, "drop-last")
	}
	if o.precision == precisions[0] { // likewise, the key is stored only if it is not the default
		delete(options, "precision")
	}
	if o.dataRules.version != "" {
		options[dataVersionOption] = o.dataRules.version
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
