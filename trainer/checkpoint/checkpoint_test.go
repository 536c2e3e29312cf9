package checkpoint

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer"
)

// cursor is the user-defined state that these tests store in Checkpoint.State.
type cursor struct {
	Epoch, Step int
	Order       string
}

// newCheckpoint returns a checkpoint that has no metric and whose tensor values depend on step.
func newCheckpoint(step int) Checkpoint {
	return Checkpoint{Step: step, Tensors: []trainer.Tensor{
		{Name: "fc1.weight", Shape: []int{2, 3}, Data: []float32{1, 2, 3, 4, 5, float32(step)}},
		{Name: "fc1.bias", Shape: []int{1}, Data: []float32{-float32(step)}},
	}, State: cursor{1, step, "keyed"}}
}

// newCheckpointWithMetric is like newCheckpoint, but also sets the metric.
func newCheckpointWithMetric(step int, metric float64) Checkpoint {
	c := newCheckpoint(step)
	c.Metric = &metric
	return c
}

// tempDir is like t.TempDir, but releases the locks that Save has taken in the directory before it is removed, because
// Windows cannot remove a lock file that is open.
func tempDir(t testing.TB) string {
	dir := t.TempDir()
	t.Cleanup(func() {
		filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Name() == ".lock" {
				Unlock(filepath.Dir(path))
			}
			return nil
		})
	})
	return dir
}

func mustSave(t *testing.T, dir string, c Checkpoint, keep int) {
	t.Helper()
	if err := Save(dir, c, keep); err != nil {
		t.Fatal(err)
	}
}

// loadWithCursor loads the named checkpoint and decodes its State as a cursor.
func loadWithCursor(dir, name string) (Checkpoint, error) {
	var state cursor
	c, err := Load(dir, name, &state)
	if err == nil && c.State != any(&state) {
		err = fmt.Errorf("the state is %v, not the caller's", c.State)
	}
	c.State = state
	return c, err
}

// verifyCheckpoint loads the named checkpoint and returns an error unless it equals want.
func verifyCheckpoint(dir, name string, want Checkpoint) error {
	got, err := loadWithCursor(dir, name)
	if err == nil && !reflect.DeepEqual(got, want) {
		err = fmt.Errorf("%s is %+v, want %+v", name, got, want)
	}
	return err
}

// listDir returns the names of the entries in dir, except for the lock file.
func listDir(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, e := range entries {
		if e.Name() != ".lock" && e.Name() != ownerFileName {
			all = append(all, e.Name())
		}
	}
	return all
}

func TestSaveAndLoad(t *testing.T) {
	dir := filepath.Join(tempDir(t), "run", "checkpoints")
	for _, step := range []int{0, 5, 10, 10, 7} {
		mustSave(t, dir, newCheckpoint(step), 0)
		if err := verifyCheckpoint(dir, Latest, newCheckpoint(step)); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := listDir(t, dir), []string{"latest", "step-0", "step-10", "step-5", "step-7"}; !slices.Equal(got, want) {
		t.Errorf("the directory holds %v, want %v", got, want)
	}
	steps, err := Steps(dir)
	if want := []int{0, 5, 7, 10}; !slices.Equal(steps, want) || err != nil {
		t.Errorf("Steps: %v, %v, want %v", steps, err, want)
	}
	for _, step := range steps {
		if err := verifyCheckpoint(dir, fmt.Sprintf("step-%d", step), newCheckpoint(step)); err != nil {
			t.Error(err)
		}
	}
	if c, err := Load(dir, Latest, nil); err != nil || c.State != nil {
		t.Errorf("without a state: %v, %v", c.State, err)
	}
}

// Peek returns a checkpoint's step, metric and state even if the tensor file is missing.
func TestPeekDoesNotReadTensors(t *testing.T) {
	dir := tempDir(t)
	mustSave(t, dir, newCheckpointWithMetric(3, 0.5), 0)
	if err := os.Remove(filepath.Join(dir, "step-3", modelFileName)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{Latest, Best, "step-3"} {
		var state cursor
		c, err := Peek(dir, name, &state)
		if err != nil || c.Step != 3 || *c.Metric != 0.5 || c.Tensors != nil || state != newCheckpoint(3).State {
			t.Errorf("Peek(%s) = %+v with state %v, %v; want step 3, metric 0.5 and no tensors", name, c, state, err)
		}
		if _, err := Load(dir, name, &state); err == nil {
			t.Errorf("Load of %s succeeded without model.safetensors", name)
		}
	}
}

func TestLoadMissingCheckpoint(t *testing.T) {
	empty, some := tempDir(t), tempDir(t)
	mustSave(t, some, newCheckpoint(3), 0)
	for _, c := range [][2]string{{empty, Latest}, {empty, Best}, {empty, "step-3"}, {filepath.Join(empty, "missing"), Latest}, {some, Best}, {some, "step-4"}} {
		for _, load := range []func(dir, name string, state any) (Checkpoint, error){Load, Peek} {
			if _, err := load(c[0], c[1], nil); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), fmt.Sprintf("%s has no checkpoint %q", c[0], c[1])) {
				t.Errorf("%v: got %v, want fs.ErrNotExist naming the checkpoint", c, err)
			}
		}
	}
	for _, name := range []string{"", "newest", "step-", "step-03", "step-3/", "../step-3"} {
		if _, err := Load(some, name, nil); err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "must be latest, best, or a name such as step-500") {
			t.Errorf("Load(%q) = %v, want an invalid name error", name, err)
		}
	}
	if steps, err := Steps(filepath.Join(empty, "missing")); len(steps) > 0 || err != nil {
		t.Errorf("Steps of a missing directory = %v, %v; want no steps and no error", steps, err)
	}
}

// If the file "latest" is missing, as can happen when the first Save is killed, Load uses the highest step.
func TestLoadWithoutLatestFile(t *testing.T) {
	dir := tempDir(t)
	mustSave(t, dir, newCheckpoint(9), 0)
	mustSave(t, dir, newCheckpoint(10), 0)
	if err := os.Remove(filepath.Join(dir, Latest)); err != nil {
		t.Fatal(err)
	}
	if err := verifyCheckpoint(dir, Latest, newCheckpoint(10)); err != nil {
		t.Error(err)
	}
}

func TestSavePrunesOldCheckpoints(t *testing.T) {
	for _, c := range []struct {
		keep  int
		saved []int
		want  []int
	}{
		{0, []int{1, 2, 3}, []int{1, 2, 3}},
		{1, []int{1, 2, 3}, []int{3}},
		{2, []int{8, 9, 10}, []int{9, 10}},
		{2, []int{1, 2, 2}, []int{1, 2}},
		{5, []int{1, 2, 3}, []int{1, 2, 3}},
		{2, []int{1, 3, 2}, []int{2, 3}},
		{1, []int{3, 2}, []int{2}}, // the checkpoint that was just saved is always kept
		{2, []int{3, 4, 2}, []int{2, 4}},
	} {
		dir := tempDir(t)
		for _, step := range c.saved {
			mustSave(t, dir, newCheckpoint(step), c.keep)
		}
		if got, err := Steps(dir); !slices.Equal(got, c.want) || err != nil {
			t.Errorf("saved %v, kept %d: %v, %v, want %v", c.saved, c.keep, got, err, c.want)
		}
		if err := verifyCheckpoint(dir, Latest, newCheckpoint(c.saved[len(c.saved)-1])); err != nil {
			t.Error(err)
		}
	}
}

// The best checkpoint is kept in addition to the newest ones.
func TestSaveKeepsBestCheckpoint(t *testing.T) {
	nan, inf := math.NaN(), math.Inf(1)
	type saved struct {
		step   int
		metric float64 // 0 means no metric
	}
	for _, c := range []struct {
		keep  int
		saved []saved
		best  int
		want  []int
	}{
		{1, []saved{{1, 0.5}, {2, 0.9}, {3, 0.7}, {4, 0.8}}, 2, []int{2, 4}},
		{2, []saved{{1, 0.5}, {2, 0.9}, {3, 0.7}, {4, 0.8}}, 2, []int{2, 3, 4}},
		{2, []saved{{1, 0.5}, {2, 0.6}, {3, 0.7}}, 3, []int{2, 3}},
		{0, []saved{{1, 0.5}, {2, 0.9}, {3, 0.7}}, 2, []int{1, 2, 3}},
		{1, []saved{{1, -3}, {2, -2}, {3, -4}}, 2, []int{2, 3}},        // negative losses
		{1, []saved{{1, 0.5}, {2, 0.5}, {3, 0.5}}, 1, []int{1, 3}},     // equal metrics
		{1, []saved{{1, 0.5}, {2, 0}, {3, 0}}, 1, []int{1, 3}},         // only the first has a metric
		{1, []saved{{1, 0}, {2, nan}, {3, inf}}, noStep, []int{3}},     // none has a finite metric
		{1, []saved{{1, nan}, {2, 0.1}, {3, inf}}, 2, []int{2, 3}},     // NaN is never the best
		{1, []saved{{1, -inf}, {2, -1e300}, {3, inf}}, 2, []int{2, 3}}, // infinity is never the best
		{1, []saved{{2, 0.9}, {3, 0.7}, {2, 0.1}}, 3, []int{2, 3}},     // the best was replaced by a worse one
		{2, []saved{{1, 0.8}, {2, 0.9}, {2, 0.1}}, 1, []int{1, 2}},
		{1, []saved{{1, 0.8}, {1, 0}}, noStep, []int{1}},
	} {
		dir := tempDir(t)
		var last, top Checkpoint
		for _, s := range c.saved {
			last = newCheckpointWithMetric(s.step, s.metric)
			if s.metric == 0 {
				last = newCheckpoint(s.step)
			}
			mustSave(t, dir, last, c.keep)
			if s.step == c.best {
				top = last
			}
		}
		if got, err := Steps(dir); !slices.Equal(got, c.want) || err != nil {
			t.Errorf("%v, kept %d: %v, %v, want %v", c.saved, c.keep, got, err, c.want)
		}
		if m := last.Metric; m != nil && (math.IsNaN(*m) || math.IsInf(*m, 0)) {
			last.Metric = nil
		}
		if err := verifyCheckpoint(dir, Latest, last); err != nil {
			t.Errorf("%v: %v", c.saved, err)
		}
		text, err := os.ReadFile(filepath.Join(dir, Best))
		if c.best == noStep {
			if _, lerr := Load(dir, Best, nil); !errors.Is(err, fs.ErrNotExist) || !errors.Is(lerr, fs.ErrNotExist) {
				t.Errorf("%v: best holds %q, %v, and is loaded with %v", c.saved, text, err, lerr)
			}
			continue
		}
		if string(text) != stepName(c.best)+"\n" || err != nil {
			t.Errorf("%v: best holds %q, %v, want step-%d", c.saved, text, err, c.best)
		}
		if err := verifyCheckpoint(dir, Best, top); err != nil {
			t.Errorf("%v: %v", c.saved, err)
		}
	}
}

// If the user removes or edits files between two calls to Save, the best checkpoint is chosen from those that remain.
func TestBestIsChosenFromRemainingCheckpoints(t *testing.T) {
	file := func(name, text string) func(dir string) error {
		return func(dir string) error { return os.WriteFile(filepath.Join(dir, name), []byte(text), 0o666) }
	}
	remove := func(name string) func(dir string) error {
		return func(dir string) error { return os.RemoveAll(filepath.Join(dir, name)) }
	}
	for name, c := range map[string]struct {
		change func(dir string) error
		before int // best step right after the change
		after  int // best step after saving step 4, which has no metric
	}{
		"nothing":                   {func(string) error { return nil }, 2, 2},
		"the best removed":          {remove("step-2"), 3, 3},
		"the file best removed":     {remove(Best), 2, 2},
		"the file best overwritten": {file(Best, "step-1"), 2, 2},
		"all that had a metric removed": {func(dir string) error {
			return errors.Join(remove("step-1")(dir), remove("step-2")(dir), remove("step-3")(dir), remove(Latest)(dir))
		}, noStep, noStep},
		"a directory without a state": {func(dir string) error { return os.Mkdir(filepath.Join(dir, "step-7"), 0o777) }, 2, 2},
	} {
		dir := tempDir(t)
		for i, metric := range []float64{0.5, 0.9, 0.7} {
			mustSave(t, dir, newCheckpointWithMetric(i+1, metric), 0)
		}
		if err := c.change(dir); err != nil {
			t.Fatal(err)
		}
		check := func(want int) {
			t.Helper()
			b, err := Peek(dir, Best, nil)
			if want == noStep && !errors.Is(err, fs.ErrNotExist) || want != noStep && (err != nil || b.Step != want) {
				t.Errorf("%s: the best is of step %d, %v, want %d", name, b.Step, err, want)
			}
		}
		check(c.before)
		mustSave(t, dir, newCheckpoint(4), 1)
		check(c.after)
		text, err := os.ReadFile(filepath.Join(dir, Best))
		if c.after == noStep && !errors.Is(err, fs.ErrNotExist) || c.after != noStep && string(text) != stepName(c.after)+"\n" {
			t.Errorf("%s: best holds %q, %v", name, text, err)
		}
	}
}

// Save neither removes a corrupt checkpoint nor counts it toward the number to keep. Load reports the corruption when
// asked for the best checkpoint.
func TestSaveIgnoresCorruptCheckpoints(t *testing.T) {
	for name, damage := range map[string]func(dir string) error{
		"state":    func(dir string) error { return os.WriteFile(filepath.Join(dir, stateFileName), []byte("{"), 0o666) },
		"no state": func(dir string) error { return os.Remove(filepath.Join(dir, stateFileName)) },
		"no model": func(dir string) error { return os.Remove(filepath.Join(dir, modelFileName)) },
		"model cut short": func(dir string) error {
			return os.Truncate(filepath.Join(dir, modelFileName), 300)
		},
	} {
		dir := tempDir(t)
		for i, metric := range []float64{0.5, 0.4, 0.9} {
			mustSave(t, dir, newCheckpointWithMetric(i+1, metric), 0)
		}
		if err := damage(filepath.Join(dir, "step-3")); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			step int
			want []int // the two newest intact checkpoints, and the best one
		}{{5, []int{1, 2, 5}}, {4, []int{1, 4, 5}}} {
			mustSave(t, dir, newCheckpointWithMetric(c.step, 0.2), 2)
			if steps, err := Steps(dir); !slices.Equal(steps, c.want) || err != nil {
				t.Errorf("%s: Steps returns %v, %v, want %v", name, steps, err, c.want)
			}
		}
		if _, err := os.Stat(filepath.Join(dir, "step-3")); err != nil {
			t.Errorf("%s: Save removed a damaged checkpoint: %v", name, err)
		}
		if err := verifyCheckpoint(dir, Latest, newCheckpointWithMetric(4, 0.2)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if text, err := os.ReadFile(filepath.Join(dir, Best)); string(text) != "step-1\n" || err != nil {
			t.Errorf("%s: best holds %q, %v", name, text, err)
		}
		if _, err := Load(dir, Best, nil); name != "no state" && (err == nil || !strings.Contains(err.Error(), "step-3") || errors.Is(err, fs.ErrNotExist)) {
			t.Errorf("%s: Load of the best: %v", name, err)
		}
	}
}

// If an old checkpoint can't be removed, as happens on NFS while another process is reading it, Save still writes the
// new checkpoint and returns ErrCleanup.
func TestCheckpointIsSavedWhenCleanupFails(t *testing.T) {
	dir := tempDir(t)
	mustSave(t, dir, newCheckpoint(1), 0)
	stuck := saver{hook: func(op, path string, f func() error) error {
		if op == "remove" && strings.HasSuffix(path, "step-1") {
			return errInjected
		}
		return f()
	}}
	for step := 2; step < 5; step++ {
		if err := stuck.save(dir, newCheckpoint(step), 1); !errors.Is(err, ErrCleanup) || !errors.Is(err, errInjected) {
			t.Fatal(err)
		}
		if err := verifyCheckpoint(dir, Latest, newCheckpoint(step)); err != nil {
			t.Error(err)
		}
	}
	if got := listDir(t, dir); !slices.Equal(got, []string{".tmp-step-1", Latest, "step-4"}) {
		t.Errorf("the directory contains %v, want .tmp-step-1, latest and step-4", got)
	}
}

// Save never removes files that it didn't write, even if their names resemble checkpoints or temporary files.
func TestSavePreservesUnrelatedFiles(t *testing.T) {
	dir := tempDir(t)
	foreign := []string{".replaced-notes", ".replaced-step-01", ".replaced-.tmp-step-1", ".tmp-notes", ".tmp-step-x", ".tmp-latest2", ".tmp-.replaced-step-1", "step-", "step-07", "step-1a", "notes"}
	for k, name := range foreign {
		name = filepath.Join(dir, name)
		if k%2 == 0 {
			if err := os.Mkdir(name, 0o777); err != nil {
				t.Fatal(err)
			}
			name = filepath.Join(name, "file")
		}
		if err := os.WriteFile(name, []byte("mine"), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	mustSave(t, dir, newCheckpointWithMetric(1, 0.5), 1)
	mustSave(t, dir, newCheckpointWithMetric(2, 0.6), 1)
	slices.Sort(foreign)
	if got := slices.DeleteFunc(listDir(t, dir), func(name string) bool { return slices.Contains([]string{Best, Latest, "step-2"}, name) }); !slices.Equal(got, foreign) {
		t.Errorf("remaining files = %q, want %q", got, foreign)
	}
}

// If an unrelated file occupies a path that Save needs, such as "latest" or "step-2", Save returns an error and
// leaves the file intact.
func TestSaveDoesNotOverwriteUnrelatedFiles(t *testing.T) {
	for name, c := range map[string]struct {
		file    string
		cleanup bool // the checkpoint is saved, but ErrCleanup is returned
	}{
		"latest":    {Latest, false},
		"best":      {Best, true},
		"file":      {"step-2", false},
		"directory": {"step-2/main.go", false},
	} {
		dir := tempDir(t)
		file := filepath.Join(dir, filepath.FromSlash(c.file))
		if err := os.MkdirAll(filepath.Dir(file), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("mine"), 0o666); err != nil {
			t.Fatal(err)
		}
		for _, metric := range []float64{math.NaN(), 0.5} {
			if err := Save(dir, newCheckpointWithMetric(2, metric), 1); err == nil || !strings.Contains(err.Error(), filepath.Join(dir, strings.Split(c.file, "/")[0])) || errors.Is(err, ErrCleanup) != c.cleanup {
				t.Errorf("%s: Save = %v, want an error that names the file (ErrCleanup: %t)", name, err, c.cleanup)
			}
		}
		if text, err := os.ReadFile(file); string(text) != "mine" || err != nil {
			t.Errorf("%s: the file changed to %q, %v", name, text, err)
		}
	}
}

// Save followed by SetMetric has the same result as Save with a metric.
func TestSetMetric(t *testing.T) {
	for _, metrics := range [][]float64{{0.5, 0.9, 0.7, 0.8}, {0.5, 0.6, 0.7}, {0.9, 0.1, 0.1}, {0.5, math.NaN(), 0.5}, {math.Inf(1), -1}} {
		for keep := range 4 {
			want, got := tempDir(t), tempDir(t)
			for k, metric := range metrics {
				mustSave(t, want, newCheckpointWithMetric(k, metric), keep)
				mustSave(t, got, newCheckpoint(k), keep)
				if err := SetMetric(got, k, metric, keep); err != nil {
					t.Fatal(err)
				}
				if a, b := readAllFiles(t, want), readAllFiles(t, got); !maps.Equal(a, b) {
					t.Errorf("%v, keep %d: after step %d there is\n%q, want\n%q", metrics, keep, k, b, a)
				}
			}
		}
	}
	dir := tempDir(t)
	if err := SetMetric(dir, 3, 0.5, 0); err == nil || !strings.Contains(err.Error(), "step-3") {
		t.Errorf("without a checkpoint: %v", err)
	}
}

// readAllFiles returns the contents of all files under dir except the lock file, keyed by relative path.
func readAllFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() && name != ".lock" && name != ownerFileName {
			text, rerr := os.ReadFile(filepath.Join(dir, name))
			all[name], err = string(text), rerr
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// If any file operation in SetMetric fails, the checkpoint remains intact, either with or without the metric.
func TestSetMetricIsAtomic(t *testing.T) {
	for _, killed := range []bool{false, true} {
		for k := 0; ; k++ {
			dir, ops := tempDir(t), 0
			mustSave(t, dir, newCheckpointWithMetric(1, 0.5), 0)
			mustSave(t, dir, newCheckpoint(2), 0)
			s := saver{hook: func(op, path string, f func() error) error {
				if ops++; ops-1 == k || killed && ops > k {
					return errInjected
				}
				return skipSync(op, path, f)
			}}
			err := s.setMetric(dir, 2, 0.6, 1)
			if ops <= k {
				if err != nil || k < 5 {
					t.Errorf("setMetric = %v after %d operations, want success after at least 5", err, ops)
				}
				break
			}
			name := fmt.Sprintf("operation %d, killed %v", k, killed)
			if !errors.Is(err, errInjected) {
				t.Fatalf("%s: %v", name, err)
			}
			checkOneOf(t, name, dir, Latest, newCheckpoint(2), newCheckpointWithMetric(2, 0.6))
			checkOneOf(t, name, dir, Best, newCheckpointWithMetric(1, 0.5), newCheckpointWithMetric(2, 0.6))
			if err := SetMetric(dir, 2, 0.6, 1); err != nil {
				t.Fatalf("%s: again: %v", name, err)
			}
			checkOneOf(t, name+", again", dir, Best, newCheckpointWithMetric(2, 0.6))
			checkNoTempFiles(t, name, dir)
		}
	}
}

// To survive a power failure, Save must sync the data before each rename that publishes it, and sync the directory
// afterwards. This test checks the exact sequence of file operations.
func TestSaveOrdersSyncsAndRenames(t *testing.T) {
	dir := filepath.Join(tempDir(t), "c")
	var trace []string
	s := saver{hook: func(op, path string, f func() error) error {
		rel, err := filepath.Rel(filepath.Dir(dir), path)
		trace = append(trace, op+" "+filepath.ToSlash(rel))
		return errors.Join(err, f())
	}}
	const (
		fill = `mkdir c/.tmp-N,
			create c/.tmp-N/model.safetensors, write c/.tmp-N/model.safetensors (3 times), sync c/.tmp-N/model.safetensors,
			create c/.tmp-N/state.json, write c/.tmp-N/state.json, sync c/.tmp-N/state.json,
			sync c/.tmp-N, `
		latest = `, create c/.tmp-latest, write c/.tmp-latest, sync c/.tmp-latest, rename c/latest, sync c`
		best   = `, create c/.tmp-best, write c/.tmp-best, sync c/.tmp-best, rename c/best, sync c`
	)
	for _, c := range []struct {
		Checkpoint
		keep int
		want string
	}{
		{newCheckpoint(1), 0, `mkdir c, ` + fill + `rename c/N, sync c` + latest},
		{newCheckpoint(1), 0, fill + `rename c/.replaced-N, rename c/N, sync c` + latest + `, remove c/.replaced-N`},
		{newCheckpointWithMetric(2, 0.5), 1, fill + `rename c/N, sync c` + latest + best + `, rename c/.tmp-step-1, remove c/.tmp-step-1`},
		{newCheckpointWithMetric(3, 0.4), 1, fill + `rename c/N, sync c` + latest},
		{newCheckpointWithMetric(4, 0.6), 1, fill + `rename c/N, sync c` + latest + best + `, rename c/.tmp-step-2, rename c/.tmp-step-3, remove c/.tmp-step-2, remove c/.tmp-step-3`},
		{newCheckpoint(4), 1, fill + `rename c/.replaced-N, rename c/N, sync c` + latest + `, remove c/best, sync c, remove c/.replaced-N`},
	} {
		trace = nil
		if err := s.save(dir, c.Checkpoint, c.keep); err != nil {
			t.Fatal(err)
		}
		var got []string
		for i, op := range trace {
			if n := len(got); i > 0 && trace[i-1] == op {
				got[n-1] = op + " (3 times)"
				continue
			}
			got = append(got, op)
		}
		want := strings.ReplaceAll(strings.Join(strings.Fields(c.want), " "), "N", stepName(c.Step))
		if strings.Join(got, ", ") != want {
			t.Errorf("step %d:\ngot  %s\nwant %s", c.Step, strings.Join(got, ", "), want)
		}
	}
}

var errInjected = errors.New("injected")

// skipSync is a file operation hook that runs every operation except syncs, which are slow.
func skipSync(op, path string, f func() error) error {
	if op == "sync" {
		return nil
	}
	return f()
}

// Each file operation in Save is made to fail in turn, either once (as on a full disk) or along with all later
// operations (as if the process were killed). Load must then find either the previous checkpoint or the new one, and
// the next Save must clean up.
func TestSaveIsAtomic(t *testing.T) {
	for _, c := range []struct {
		name   string
		before func(t *testing.T, dir string)
		save   Checkpoint
		keep   int
		old    Checkpoint   // the latest checkpoint before the Save
		best   []Checkpoint // acceptable best checkpoints; the last is expected after a successful Save
	}{
		{"first", func(t *testing.T, dir string) {}, newCheckpoint(0), 2, absent, []Checkpoint{absent}},
		{"next", func(t *testing.T, dir string) { mustSave(t, dir, newCheckpoint(1), 0) }, newCheckpoint(2), 1, newCheckpoint(1), []Checkpoint{absent}},
		{"another of the same step", func(t *testing.T, dir string) { mustSave(t, dir, newAlternateCheckpoint(3), 0) }, newCheckpoint(3), 1, newAlternateCheckpoint(3), []Checkpoint{absent}},
		{"after a kill between the renames", func(t *testing.T, dir string) {
			mustSave(t, dir, newCheckpoint(1), 0)
			mustSave(t, dir, newCheckpoint(2), 0)
			if err := os.WriteFile(filepath.Join(dir, Latest), []byte("step-1\n"), 0o666); err != nil {
				t.Fatal(err)
			}
		}, newCheckpoint(2), 0, newCheckpoint(1), []Checkpoint{absent}},
		{"after a kill while replacing", func(t *testing.T, dir string) {
			mustSave(t, dir, newAlternateCheckpoint(3), 0)
			if err := os.Rename(filepath.Join(dir, "step-3"), filepath.Join(dir, replacedPrefix+"step-3")); err != nil {
				t.Fatal(err)
			}
			if err := os.MkdirAll(filepath.Join(dir, tempPrefix+"step-3", "half"), 0o777); err != nil {
				t.Fatal(err)
			}
		}, newCheckpoint(3), 0, newAlternateCheckpoint(3), []Checkpoint{absent}},
		{"first with a metric", func(t *testing.T, dir string) {}, newCheckpointWithMetric(0, 0.1), 2, absent, []Checkpoint{absent, newCheckpointWithMetric(0, 0.1)}},
		{"better", func(t *testing.T, dir string) { mustSave(t, dir, newCheckpointWithMetric(1, 0.5), 0) },
			newCheckpointWithMetric(2, 0.6), 1, newCheckpointWithMetric(1, 0.5), []Checkpoint{newCheckpointWithMetric(1, 0.5), newCheckpointWithMetric(2, 0.6)}},
		{"worse", func(t *testing.T, dir string) {
			mustSave(t, dir, newCheckpointWithMetric(1, 0.5), 0)
			mustSave(t, dir, newCheckpointWithMetric(2, 0.4), 0)
		}, newCheckpointWithMetric(3, 0.3), 1, newCheckpointWithMetric(2, 0.4), []Checkpoint{newCheckpointWithMetric(1, 0.5)}},
		{"the best replaced by a worse one", func(t *testing.T, dir string) {
			mustSave(t, dir, newCheckpointWithMetric(1, 0.5), 0)
			mustSave(t, dir, newCheckpointWithMetric(3, 0.9), 0)
		}, newCheckpointWithMetric(3, 0.1), 0, newCheckpointWithMetric(3, 0.9), []Checkpoint{newCheckpointWithMetric(3, 0.9), newCheckpointWithMetric(1, 0.5)}},
		{"the best replaced by a better one", func(t *testing.T, dir string) {
			mustSave(t, dir, newCheckpointWithMetric(1, 0.5), 0)
			mustSave(t, dir, newCheckpointWithMetric(3, 0.8), 0)
		}, newCheckpointWithMetric(3, 0.9), 0, newCheckpointWithMetric(3, 0.8), []Checkpoint{newCheckpointWithMetric(3, 0.8), newCheckpointWithMetric(3, 0.9)}},
		{"the best removed by its user", func(t *testing.T, dir string) {
			mustSave(t, dir, newCheckpointWithMetric(1, 0.5), 0)
			mustSave(t, dir, newCheckpointWithMetric(2, 0.9), 0)
			mustSave(t, dir, newCheckpointWithMetric(3, 0.4), 0)
			if err := os.RemoveAll(filepath.Join(dir, "step-2")); err != nil {
				t.Fatal(err)
			}
		}, newCheckpoint(4), 1, newCheckpointWithMetric(3, 0.4), []Checkpoint{newCheckpointWithMetric(1, 0.5)}},
	} {
		before := tempDir(t)
		c.before(t, filepath.Join(before, "c"))
		for _, killed := range []bool{false, true} {
			for k := 0; ; k++ {
				temp := tempDir(t)
				if err := os.CopyFS(temp, os.DirFS(before)); err != nil {
					t.Fatal(err)
				}
				dir, ops := filepath.Join(temp, "c"), 0
				s := saver{hook: func(op, path string, f func() error) error {
					ops++
					switch {
					case ops-1 != k && !(killed && ops-1 > k):
						return skipSync(op, path, f)
					case op == "write": // simulate a partial write
						return errors.Join(errInjected, os.WriteFile(path, []byte("half"), 0o666))
					}
					return errInjected
				}}
				name := fmt.Sprintf("%s, operation %d, killed %v", c.name, k, killed)
				err := s.save(dir, c.save, c.keep)
				if ops <= k {
					if err != nil {
						t.Errorf("%s: %v", name, err)
					}
					break
				}
				switch {
				case errors.Is(err, errInjected):
					checkOneOf(t, name, dir, Latest, c.old, c.save)
				case err == nil && !killed: // a later operation recovered from the failure
					checkOneOf(t, name, dir, Latest, c.save)
				default:
					t.Fatalf("%s: %v", name, err)
				}
				checkOneOf(t, name, dir, Best, c.best...)
				if !killed && !errors.Is(err, ErrCleanup) {
					checkNoTempFiles(t, name, dir)
				}
				if err := (saver{hook: skipSync}).save(dir, c.save, c.keep); err != nil {
					t.Fatalf("%s: the next Save: %v", name, err)
				}
				final := c.best[len(c.best)-1]
				checkOneOf(t, name+", and the next Save", dir, Latest, c.save)
				checkOneOf(t, name+", and the next Save", dir, Best, final)
				if text, _ := os.ReadFile(filepath.Join(dir, Best)); final.State != nil && string(text) != stepName(final.Step)+"\n" {
					t.Fatalf("%s, and the next Save: best holds %q", name, text)
				}
				checkNoTempFiles(t, name, dir)
			}
		}
	}
}

// newAlternateCheckpoint returns a checkpoint for the given step whose values differ from those of
// newCheckpoint(step). The step must not be 1.
func newAlternateCheckpoint(step int) Checkpoint {
	c := newCheckpoint(1)
	c.Step = step
	return c
}

// absent stands for a missing checkpoint.
var absent Checkpoint

// checkOneOf fails the test unless the named checkpoint equals one of the candidates.
func checkOneOf(t *testing.T, label, dir, name string, candidates ...Checkpoint) {
	t.Helper()
	got, err := loadWithCursor(dir, name)
	if errors.Is(err, fs.ErrNotExist) {
		got, err = absent, nil
	}
	if err != nil || !slices.ContainsFunc(candidates, func(want Checkpoint) bool { return reflect.DeepEqual(got, want) }) {
		t.Fatalf("%s: %s is %+v, %v; want one of %+v", label, name, got, err, candidates)
	}
}

func checkNoTempFiles(t *testing.T, name, dir string) {
	t.Helper()
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return
	}
	for _, entry := range listDir(t, dir) {
		if strings.HasPrefix(entry, ".") {
			t.Errorf("%s: temporary file %s was not removed", name, entry)
		}
	}
}

func TestSaveErrors(t *testing.T) {
	file := filepath.Join(tempDir(t), "file")
	if err := os.WriteFile(file, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	one := []trainer.Tensor{{Name: "a", Shape: []int{1}, Data: []float32{1}}}
	dir := tempDir(t)
	for _, c := range []struct {
		name, want string
		dir        string
		step, keep int
		tensors    []trainer.Tensor
		state      any
	}{
		{"negative step", "step (-1)", dir, -1, 0, one, nil},
		{"negative keep", "keep (-1)", dir, 0, -1, one, nil},
		{"a state that is no JSON", "the state for step 4", dir, 4, 0, one, math.NaN()},
		{"another number of values", `tensor "a" has shape [2], which requires 2 values, but its data has 1 values`, dir, 4, 0, []trainer.Tensor{{Name: "a", Shape: []int{2}, Data: []float32{1}}}, nil},
		{"impossible shape", `invalid shape [-1]`, dir, 4, 0, []trainer.Tensor{{Name: "a", Shape: []int{-1}}}, nil},
		{"overflowing shape", `invalid shape`, dir, 4, 0, []trainer.Tensor{{Name: "a", Shape: []int{math.MaxInt, math.MaxInt}}}, nil},
		{"a name twice", `duplicate tensor name "a"`, dir, 4, 0, slices.Concat(one, one), nil},
		{"no name", `invalid tensor name ""`, dir, 4, 0, []trainer.Tensor{{Data: []float32{1}}}, nil},
		{"not UTF-8", `invalid tensor name "\xff"`, dir, 4, 0, []trainer.Tensor{{Name: "\xff", Data: []float32{1}}}, nil},
		{"the metadata's name", `duplicate tensor name "__metadata__"`, dir, 4, 0, []trainer.Tensor{{Name: metadataKey, Data: []float32{1}}}, nil},
		{"a file for a directory", file, file, 4, 0, one, nil},
		{"below a file", file, filepath.Join(file, "below"), 4, 0, one, nil},
	} {
		err := Save(c.dir, Checkpoint{Step: c.step, Tensors: c.tensors, State: c.state}, c.keep)
		if err == nil || !strings.HasPrefix(err.Error(), "checkpoint: ") || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
		if left := listDir(t, dir); len(left) > 0 {
			t.Fatalf("%s: %v is left", c.name, left)
		}
	}
}

func TestLoadErrors(t *testing.T) {
	write := func(name, text string) func(t *testing.T, dir string) {
		return func(t *testing.T, dir string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
		}
	}
	remove := func(name string) func(t *testing.T, dir string) {
		return func(t *testing.T, dir string) {
			if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	const state, model = "step-2/state.json", "step-2/model.safetensors"
	for _, c := range []struct {
		name   string
		damage func(t *testing.T, dir string)
		file   string // the file that the error must name
		want   string
	}{
		{"latest is empty", write("latest", ""), "latest", `contains ""`},
		{"latest names no checkpoint", write("latest", "../step-2"), "latest", `contains "../step-2"`},
		{"latest names a step in another way", write("latest", "step-02\n"), "latest", `contains "step-02\n"`},
		{"latest is long", write("latest", strings.Repeat("x", 100)), "latest", "size limit of 64 bytes"},
		{"latest names what is missing", write("latest", "step-3\n"), "latest", "refers to checkpoint step-3, which is missing; to fall back to a valid checkpoint, replace the contents of file "},
		{"no state", remove(state), state, syscall.ENOENT.Error()},
		{"no model", remove(model), model, syscall.ENOENT.Error()},
		{"state cut short", write(state, `{"format": 1, "st`), state, "unexpected end"},
		{"newer state", write(state, `{"format": 2, "step": 2, "more": 1}`), state, "has format version 2, but this version of shardfeed supports only versions 1 to 1"},
		{"state with a name twice", write(state, `{"format": 1, "step": 3, "step": 2, "state": {}}`), state, `duplicate key "step" in JSON object`},
		{"state with a name twice within", write(state, `{"format": 1, "step": 2, "state": {"Epoch": 1, "Epoch": 2}}`), state, `duplicate key "Epoch" in JSON object`},
		{"state with more behind it", write(state, `{"format": 1, "step": 2, "state": {}}{}`), state, "after top-level value"},
		{"state with a metric that is no number", write(state, `{"format": 1, "step": 2, "metric": "0.5", "state": {}}`), state, "metric"},
		{"state with a metric beyond all numbers", write(state, `{"format": 1, "step": 2, "metric": 1e999, "state": {}}`), state, "metric"},
		{"state of something else", write(state, `{}`), state, "format version 0"},
		{"state of another step", write(state, `{"format": 1, "step": 3, "state": {}}`), state, "was saved at step 3"},
		{"state of another program", write(state, `{"format": 1, "step": 2, "state": {"Epoch": 1, "Shape": 2}}`), state, `unknown field "Shape"`},
		{"state of another type", write(state, `{"format": 1, "step": 2, "state": {"Epoch": "one"}}`), state, "cannot unmarshal"},
		{"model is empty", write(model, ""), model, "0 bytes"},
		{"model is another file", write(model, "hello world, this is no model"), model, "header"},
	} {
		dir := tempDir(t)
		mustSave(t, dir, newCheckpoint(1), 0)
		mustSave(t, dir, newCheckpoint(2), 0)
		c.damage(t, dir)
		_, err := Load(dir, Latest, &cursor{})
		if err == nil || !strings.HasPrefix(err.Error(), "checkpoint: ") || !strings.Contains(err.Error(), c.want) ||
			!strings.Contains(err.Error(), filepath.Join(dir, filepath.FromSlash(c.file))) {
			t.Errorf("%s: %v, want %s and %q", c.name, err, c.file, c.want)
		}
		if errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: the error of a damaged checkpoint is fs.ErrNotExist", c.name)
		}
	}
}

// If a checkpoint file is truncated to any length, Load returns an error that names the file.
func TestLoadReportsTruncatedFile(t *testing.T) {
	for _, name := range []string{stateFileName, modelFileName} {
		dir := tempDir(t)
		mustSave(t, dir, newCheckpointWithMetric(1, 0.5), 0)
		path := filepath.Join(dir, "step-1", name)
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text = bytes.TrimSuffix(text, []byte("\n"))
		for n := range text {
			if err := os.WriteFile(path, text[:n], 0o666); err != nil {
				t.Fatal(err)
			}
			if _, err := loadWithCursor(dir, Latest); err == nil || !strings.Contains(err.Error(), path) {
				t.Errorf("%d of %d bytes of %s: %v", n, len(text), name, err)
			}
		}
	}
}

func TestStateFileFormat(t *testing.T) {
	dir := tempDir(t)
	mustSave(t, dir, newCheckpointWithMetric(2, 0.25), 0)
	text, err := os.ReadFile(filepath.Join(dir, "step-2", "state.json"))
	if err != nil {
		t.Fatal(err)
	}
	var got any
	if err := json.Unmarshal(text, &got); err != nil {
		t.Fatal(err)
	}
	want := map[string]any{"format": 1.0, "step": 2.0, "metric": 0.25, "state": map[string]any{"Epoch": 1.0, "Step": 2.0, "Order": "keyed"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("state.json is %v, want %v", got, want)
	}
	for _, name := range []string{"latest", "best"} {
		if text, err = os.ReadFile(filepath.Join(dir, name)); string(text) != "step-2\n" || err != nil {
			t.Errorf("%s is %q, %v", name, text, err)
		}
	}
}

// BenchmarkSave measures saving a 4 MiB checkpoint, which is limited by disk speed.
func BenchmarkSave(b *testing.B) {
	dir, data := tempDir(b), make([]float32, 1<<20)
	tensors := []trainer.Tensor{{Name: "a", Shape: []int{len(data)}, Data: data}}
	b.SetBytes(int64(4 * len(data)))
	b.ReportAllocs()
	for b.Loop() {
		if err := Save(dir, Checkpoint{Tensors: tensors}, 1); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkLoad(b *testing.B) {
	dir, data := tempDir(b), make([]float32, 1<<20)
	c := Checkpoint{Tensors: []trainer.Tensor{{Name: "a", Shape: []int{len(data)}, Data: data}}}
	if err := Save(dir, c, 1); err != nil {
		b.Fatal(err)
	}
	b.SetBytes(int64(4 * len(data)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Load(dir, Latest, nil); err != nil {
			b.Fatal(err)
		}
	}
}
