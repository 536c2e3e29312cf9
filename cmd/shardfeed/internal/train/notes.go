package train

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
)

// noHoldout is the value of the "holdout" note if the run has a separate test set.
const noHoldout = "0"

// checkpointNotes returns the notes to store in checkpoints. They tell a program how to prepare images for the model
// and how to name its predictions, and let checkResumeFlags detect changes. The fine-tuning guide documents the keys.
func (o *options) checkpointNotes() (map[string]string, error) {
	notes := map[string]string{
		"model":      o.model,
		"image-size": strconv.Itoa(o.imageSize),
		"augment":    strconv.FormatBool(o.augment),
		"normalize":  strconv.FormatBool(o.normalize),
		"holdout":    o.holdoutNote(),
		"weights":    o.weights,
	}
	if o.previous != nil { // a resumed run may omit --weights
		notes["weights"] = o.previous.Notes["weights"]
	}
	if classes := o.datasets.train.classes; classes != nil {
		text, err := stablejson.Marshal(classes)
		if err != nil {
			return nil, err
		}
		notes["classes"] = string(text)
	}
	return notes, nil
}

func (o *options) holdoutNote() string {
	if !o.datasets.usesHoldout() {
		return noHoldout
	}
	return formatFraction(o.holdout)
}

// checkResumeFlags returns an error if the run resumes with flags that would change which rows are held out, whether images
// are augmented or normalized, or which weights the run started from.
func (o *options) checkResumeFlags() error {
	if o.previous == nil || !o.mayResume() { // findStart reports a checkpoint without --resume
		return nil
	}
	saved := o.previous.Notes
	conflict := func(format string, args ...any) error {
		return fmt.Errorf("checkpoint %s was saved %s", o.checkpoint, fmt.Sprintf(format, args...))
	}
	for _, flag := range []struct {
		name  string
		isSet bool
	}{{"augment", o.augment}, {"normalize", o.normalize}} {
		switch wasSet := saved[flag.name] == "true"; {
		case wasSet && !flag.isSet:
			return conflict("with --%s; add --%[1]s to resume", flag.name)
		case !wasSet && flag.isSet:
			return conflict("without --%s; omit --%[1]s to resume, or start a new run in another --checkpoint directory", flag.name)
		}
	}
	if o.weights != "" && filepath.Clean(o.weights) != filepath.Clean(saved["weights"]) {
		return conflict("by a run that started from %s, not from --weights %s; omit --weights to resume, "+
			"or start a new run in another --checkpoint directory", cmp.Or(saved["weights"], "random weights"), o.weights)
	}

	// An old checkpoint lacks the note. It had the default holdout or none, and the pipeline detects a change between those.
	now, before := o.holdoutNote(), saved["holdout"]
	if before == "" && now != noHoldout {
		before = formatFraction(defaultHoldout)
	}
	switch {
	case before == "" || before == now:
		return nil
	case now == noHoldout:
		return conflict("with --holdout %s, but the data has changed and now has the test split %s, so the held-out rows would enter training; "+
			"resume with the original data and --split", before, o.datasets.test.dataSplit)
	case before == noHoldout:
		return conflict("with a test split, but the data now has none, so the run would be tested on rows that it has trained on; " +
			"resume with the original data and --split")
	}
	return conflict("with --holdout %s, and --holdout %s would move rows between the held-out set and the training set; "+
		"set --holdout %[1]s to resume", before, now)
}
