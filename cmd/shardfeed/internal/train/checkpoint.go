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
