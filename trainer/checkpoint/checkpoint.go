// Package checkpoint saves and loads the state of a training run. [Save] writes a
// [Checkpoint], and [Load] reads the [Latest] or the [Best] one. [ReadFile] reads
// pretrained weights.
//
// A directory holds the checkpoints of one run:
//
//	step-500/model.safetensors   named tensors, which Python's safetensors can read
//	step-500/state.json          the metric and the program's own state
//	latest                       "step-500\n"
//	best                         "step-400\n", if checkpoints have metrics
//
// Saving is atomic: a checkpoint is written to a temporary directory, synced to
// disk and renamed. If the process is killed or the power fails, Load finds the
// last checkpoint that was saved.
//
// The first Save locks the directory until the process ends. A run that calls
// [Claim] first also keeps out other runs of its process, and releases the lock
// when it ends. Save doesn't touch other files in the directory.
//
// On some network file systems, other machines cannot see the lock. The run that
// locks the directory last then takes it over, and Save fails in the earlier run.
// Call Claim or [Lock] before Load, so that a run takes over when it starts.
package checkpoint

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
)

// Checkpoint is the state of a run after a step.
type Checkpoint struct {
	Step    int              // number of steps that the run has made
	Tensors []trainer.Tensor // tensors of the model and the optimizer
	// Metric is the quality of the model, such as its accuracy; higher is better.
	// It is nil if it was not measured. NaN and infinity are saved as nil.
	Metric *float64
	// State is the program's own state. It is stored as JSON.
	State any
	// MetricName says what Metric measures; it may be empty. Metrics with
	// different names are never compared: see Best.
	MetricName string
	// Notes are stored beside State. Unlike a new field of State, a new note
	// doesn't make Load fail in programs that don't know it.
	Notes map[string]string
}

// Load and Peek accept these names, and names such as step-500. If metrics have
// several names, Best considers only the name of the newest metric.
const (
	Latest = "latest" // the last one saved
	Best   = "best"   // the one with the highest metric; the earliest if there are several
)

// formatVersion is the version of state.json that Save writes, and the newest version that Load can read.
const formatVersion = 1

// stateFile is the content of state.json.
type stateFile struct {
	Format int             `json:"format"`
	Step   int             `json:"step"`
	Metric *float64        `json:"metric,omitempty"`
	State  json.RawMessage `json:"state"`

	MetricName string            `json:"metric_name,omitempty"`
	Notes      map[string]string `json:"notes,omitempty"`
}

const (
	modelFileName  = "model.safetensors"
	stateFileName  = "state.json"
	tempPrefix     = ".tmp-"      // prefix of files and directories that are being written or removed
	replacedPrefix = ".replaced-" // prefix of a checkpoint that is being replaced
)

// Load reads the named checkpoint in dir. It decodes the program's state into
// state, which must be a pointer, and returns it as Checkpoint.State. Pass nil to
// skip the state. Tensors are returned in the order in which they were saved, and
// the prefix "module." is removed from their names.
//
// If dir or the checkpoint does not exist, the error wraps fs.ErrNotExist. If the
// checkpoint is corrupt, the error lists the valid ones. Load also fails if a stored
// field does not exist in state, so that no option is silently lost.
func Load(dir, name string, state any) (Checkpoint, error) {
	c, path, err := peek(dir, name, state)
	if err == nil {
		if c.Tensors, err = readModel(filepath.Join(path, modelFileName), readTensors); err != nil {
			err = corruptionError(dir, name, err)
		}
	}
	if err != nil {
		return Checkpoint{}, fmt.Errorf("checkpoint: %w", err)
	}
	return c, nil
}

// ReadFile returns the tensors of a safetensors file, such as pretrained weights. Pass them to
// trainer.Load.
func ReadFile(name string) ([]trainer.Tensor, error) {
	if info, err := os.Stat(name); err == nil && info.IsDir() { // readModel reports other errors
		return nil, fmt.Errorf("checkpoint: %s is a directory; "+
			"specify a safetensors file, or use checkpoint.Load to read a checkpoint directory", name)
	}
	tensors, err := readModel(name, readTensors)
	if err != nil {
		return nil, fmt.Errorf("checkpoint: %w", err)
	}
	// A failed Stat is harmless: the tensors then count as imported, which can cause an error but no wrong result.
	_, err = os.Stat(filepath.Join(filepath.Dir(name), stateFileName))
	isCheckpoint := err == nil && filepath.Base(name) == modelFileName
	isOptimizerState := func(t trainer.Tensor) bool { return strings.HasPrefix(t.Name, modelstate.OptimizerPrefix) }
	if !isCheckpoint && !slices.ContainsFunc(tensors, isOptimizerState) { // only DDP.Save writes optimizer state
		for i := range tensors {
			modelstate.MarkImported(&tensors[i])
		}
	}
	return tensors, nil
}

// Peek reads a checkpoint as Load does, but without the tensors.
func Peek(dir, name string, state any) (Checkpoint, error) {
	c, _, err := peek(dir, name, state)
	if err != nil {
		return Checkpoint{}, fmt.Errorf("checkpoint: %w", err)
	}
	return c, nil
}

// Steps returns the steps of the checkpoints in dir, in ascending order. It
// omits corrupt checkpoints, and older ones that this user may not read. If dir
// does not exist, the result is empty.
func Steps(dir string) ([]int, error) {
	all, err := listValid(dir)
	if forbidden, ok := errors.AsType[*forbiddenError](err); ok && len(all) > 0 && all[len(all)-1].Step > forbidden.step {
		err = nil
	}
	if err != nil {
		return nil, fmt.Errorf("checkpoint: %w", err)
	}
	var steps []int
	for _, c := range all {
		steps = append(steps, c.Step)
	}
	return steps, nil
}

// A forbiddenError describes the newest checkpoint that this user may not read.
type forbiddenError struct {
	step int
	err  error
}

func (e *forbiddenError) Error() string { return e.err.Error() }

func (e *forbiddenError) Unwrap() error { return e.err }

// listValid returns the parsed state.json of each checkpoint in dir, skipping corrupt checkpoints. It validates the
// header and size of each tensor file, but does not read the tensor data. A checkpoint that cannot be read may be
// valid, so that is an error. With a [forbiddenError], the states of the other checkpoints are returned too.
func listValid(dir string) (states []stateFile, listErr error) {
	steps, listErr := listSteps(dir)
	for _, step := range steps {
		path := checkpointPath(dir, step)
		file, err := readState(filepath.Join(path, stateFileName), step)
		if err == nil {
			_, err = readModel(filepath.Join(path, modelFileName), readHeader)
		}
		switch {
		case err == nil:
			states = append(states, file)
		case errors.Is(err, fs.ErrPermission):
			listErr = &forbiddenError{step, err}
		case fault.IsStorageFailure(err):
			return nil, err
		}
	}
	return states, listErr
}

// listSteps returns the step numbers of the step-N subdirectories of dir, in ascending order.
func listSteps(dir string) ([]int, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var steps []int
	for _, e := range entries {
		// Include a checkpoint that was being replaced when the process was killed.
		if step, ok := parseStepName(strings.TrimPrefix(e.Name(), replacedPrefix)); ok && e.IsDir() {
			steps = append(steps, step)
		}
	}
	slices.Sort(steps)
	return slices.Compact(steps), nil
}

func stepName(step int) string { return fmt.Sprintf("step-%d", step) }

// parseStepName extracts the step number from a directory name such as "step-500". It is the inverse of stepName.
func parseStepName(name string) (step int, ok bool) {
	step, err := strconv.Atoi(strings.TrimPrefix(name, "step-"))
	return step, err == nil && step >= 0 && stepName(step) == name
}

func isStepName(name string) bool {
	_, ok := parseStepName(name)
	return ok
}

// checkpointPath returns the directory of the checkpoint for step. If step-N does not exist, it returns the backup
// path that Save uses while replacing a checkpoint.
func checkpointPath(dir string, step int) string {
	path := filepath.Join(dir, stepName(step))
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) { // reading the checkpoint reports other errors
		return filepath.Join(dir, replacedPrefix+stepName(step))
	}
	return path
}

// noStep is used in place of a step number when there is no matching checkpoint.
const noStep = -1

// resolveName returns the step number of the checkpoint in dir that name refers to. The name is "latest", "best" or
// of the form "step-N".
func resolveName(dir, name string) (step int, err error) {
	steps, err := listSteps(dir)
	if err != nil {
		return noStep, err
	}
	step, numbered := parseStepName(name)
	switch {
	case numbered && !slices.Contains(steps, step):
		step = noStep
	case numbered:
	case name == Latest:
		step, err = latestStep(dir, steps)
	case name == Best:
		step, err = findBestStep(dir, steps)
	default:
		err = fmt.Errorf("invalid checkpoint name %q: must be latest, best, or a name such as step-500", name)
	}
	if err != nil {
		return step, err
	}
	if len(steps) == 0 && isStepName(filepath.Base(dir)) && hasStateFile(dir) {
		return noStep, fmt.Errorf("expected a directory of checkpoints, but %s is a single checkpoint; "+
			"pass its parent directory instead, and use %s as the checkpoint name", dir, filepath.Base(dir))
	}
	if step == noStep {
		err = fmt.Errorf("directory %s has no checkpoint %q (available steps: %v): %w", dir, name, steps, fs.ErrNotExist)
	}
	return step, err
}

// latestStep returns the step number recorded in dir's "latest" file. If that file is missing, it returns the highest
// of steps, or noStep if steps is empty.
func latestStep(dir string, steps []int) (step int, err error) {
	step, err = readPointerFile(filepath.Join(dir, Latest))
	switch {
	case errors.Is(err, fs.ErrNotExist) && len(steps) == 0:
		return noStep, nil
	case errors.Is(err, fs.ErrNotExist): // the process was killed during the first Save
		return steps[len(steps)-1], nil
	case err == nil && !slices.Contains(steps, step):
		err = fmt.Errorf("file %s refers to checkpoint %s, which is missing", filepath.Join(dir, Latest), stepName(step))
	}
	if err != nil {
		return noStep, corruptionError(dir, Latest, err)
	}
	return step, nil
}

// readPointerFile returns the step number recorded in the "latest" or "best" file at path.
func readPointerFile(path string) (step int, err error) {
	text, err := readFileLimited(path, 64)
	if err != nil {
		return noStep, err
	}
	step, ok := parseStepName(strings.TrimSpace(string(text)))
	if !ok {
		return noStep, fmt.Errorf("file %s contains %q, which is not a checkpoint name such as step-500", path, text)
	}
	return step, nil
}

// corruptionError returns the error to report when the named checkpoint is corrupt: the text of err, followed by a
// list of the valid checkpoints in dir. It does not wrap err, so the result never matches fs.ErrNotExist.
func corruptionError(dir, name string, err error) error {
	if fault.IsStorageFailure(err) { // nothing is known to be corrupt
		return err
	}
	all, listErr := listValid(dir)
	if listErr != nil {
		return fmt.Errorf("%v; the other checkpoints cannot be checked either: %v", err, listErr)
	}
	if len(all) == 0 {
		return fmt.Errorf("%v; directory %s contains no valid checkpoint to fall back to; use a different directory", err, dir)
	}
	var names []string
	for _, c := range all {
		names = append(names, stepName(c.Step))
	}
	if name != Latest {
		return fmt.Errorf("%v; load one of the valid checkpoints instead: %s", err, strings.Join(names, ", "))
	}
	return fmt.Errorf("%v; to fall back to a valid checkpoint, replace the contents of file %s with one of these names: %s",
		err, filepath.Join(dir, Latest), strings.Join(names, ", "))
}

// findBestStep reads the metrics of the given checkpoints in dir, and returns the step with the highest metric, or
// noStep if there are no metrics. It fails if a state.json exists but is unreadable.
func findBestStep(dir string, steps []int) (step int, err error) {
	var all []stateFile
	for _, s := range steps {
		file, err := readState(filepath.Join(checkpointPath(dir, s), stateFileName), s)
		if errors.Is(err, fs.ErrNotExist) {
			continue // the directory is not a checkpoint
		}
		if err != nil {
			return noStep, fmt.Errorf("cannot determine the best checkpoint because %s is unreadable: %w; "+
				"repair or remove that checkpoint", stepName(s), err)
		}
		all = append(all, file)
	}
	return bestStep(all), nil
}

// bestStep returns the step of the best checkpoint, judged by the most recently used metric, or noStep if no
// checkpoint has a metric. The states must be sorted by step.
func bestStep(states []stateFile) int {
	for _, c := range slices.Backward(states) {
		if c.Metric != nil {
			return bestStepByMetric(states, c.MetricName)
		}
	}
	return noStep
}

// bestStepByMetric returns the step with the highest value of the named metric, or noStep if no checkpoint has that
// metric. Ties go to the earliest step.
func bestStepByMetric(states []stateFile, name string) int {
	step, highest := noStep, math.Inf(-1)
	for _, c := range states {
		if c.Metric != nil && c.MetricName == name && *c.Metric > highest {
			step, highest = c.Step, *c.Metric
		}
	}
	return step
}

// peek implements Peek, and also returns the path of the checkpoint's directory.
func peek(dir, name string, state any) (c Checkpoint, path string, err error) {
	step, err := resolveName(dir, name)
	if err != nil {
		return Checkpoint{}, "", err
	}
	path = checkpointPath(dir, step)
	file, err := readState(filepath.Join(path, stateFileName), step)
	if err != nil {
		return Checkpoint{}, "", corruptionError(dir, name, err)
	}
	if state != nil {
		if err := unmarshalStrict(file.State, state); err != nil {
			return Checkpoint{}, "", fmt.Errorf("the saved state in %s does not match this program's state type: %w",
				filepath.Join(path, stateFileName), err)
		}
	}
	return Checkpoint{Step: step, Metric: file.Metric, State: state, MetricName: file.MetricName, Notes: file.Notes}, path, nil
}

// hasStateFile reports whether dir contains a state.json file.
func hasStateFile(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, stateFileName)) // the answer only explains an error
	return err == nil
}

// openRegularFile opens path, and returns the file and its size. It rejects anything but a regular file, because
// opening a named pipe could block.
func openRegularFile(path string) (f *os.File, size int64, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, 0, err
	}
	if !info.Mode().IsRegular() {
		return nil, 0, fmt.Errorf("%s is not a regular file", path)
	}
	f, err = os.Open(path)
	return f, info.Size(), err
}

// readFileLimited returns the contents of the file at path, or an error if the file is larger than limit bytes.
func readFileLimited(path string, limit int64) ([]byte, error) {
	f, size, err := openRegularFile(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if size > limit {
		return nil, fmt.Errorf("file %s exceeds the size limit of %d bytes", path, limit)
	}
	return io.ReadAll(io.LimitReader(f, limit))
}

// readState reads the state.json file at path, and verifies that it was saved at the given step. It leaves the State
// field as raw JSON.
func readState(path string, step int) (file stateFile, err error) {
	text, err := readFileLimited(path, 1<<28)
	if err != nil {
		return stateFile{}, err
	}
	var version struct{ Format int }
	if err := json.Unmarshal(text, &version); err != nil {
		return stateFile{}, fmt.Errorf("%s: %w", path, err)
	}
	if version.Format < 1 || version.Format > formatVersion {
		return stateFile{}, fmt.Errorf("file %s has format version %d, "+
			"but this version of shardfeed supports only versions 1 to %d; upgrade shardfeed", path, version.Format, formatVersion)
	}
	if err := errors.Join(checkUniqueKeys(text), unmarshalStrict(text, &file)); err != nil {
		return stateFile{}, fmt.Errorf("%s: %w", path, err)
	}
	if file.Step != step {
		return stateFile{}, fmt.Errorf("file %s was saved at step %d, but is in the directory for step %d",
			path, file.Step, step)
	}
	return file, nil
}

// unmarshalStrict decodes the JSON in text into v, treating unknown fields as errors.
func unmarshalStrict(text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(v)
}

// checkUniqueKeys returns an error if any JSON object in text has a duplicate key, because decoders disagree on which
// value to use. The text must be valid JSON.
func checkUniqueKeys(text []byte) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	return checkUniqueKeysInValue(d)
}

func checkUniqueKeysInValue(d *json.Decoder) error {
	opened, err := d.Token()
	if _, ok := opened.(json.Delim); err != nil || !ok {
		return err
	}
	names := map[any]bool{}
	for d.More() {
		if opened == json.Delim('{') {
			name, err := d.Token()
			if err != nil {
				return err
			}
			if names[name] {
				return fmt.Errorf("duplicate key %q in JSON object", name)
			}
			names[name] = true
		}
		if err := checkUniqueKeysInValue(d); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}

// readModel opens the safetensors file at path and parses it with read. Pass readTensors to load the whole file, or
// readHeader to load only its header.
func readModel[T any](path string, read func(r io.Reader, size int64) ([]T, error)) ([]T, error) {
	f, size, err := openRegularFile(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	all, err := read(f, size)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return all, nil
}
