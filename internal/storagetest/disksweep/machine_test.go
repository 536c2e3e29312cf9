package disksweep

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/faildisk"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// machine runs one workload again and again, in a directory that contains data, out and cache.
type machine struct {
	workload
	t        *testing.T
	programs string // the directory of the commands shardfeed and run
	root     string
	saved    string // a copy of out and cache after workload.before
	usualOps []faildisk.Op
	want     outcome

	isRebooted       bool
	printedBeforeCut string // the standard output of the run that a power cut has ended
}

// outcome is what a user sees of a workload.
type outcome struct {
	exitCode         int
	result, messages string
}

// forEachWorkload runs test in a parallel subtest for each workload, after a run without a fault.
func forEachWorkload(t *testing.T, all []workload, test func(*testing.T, *machine)) {
	programs := buildPrograms(t)
	for _, w := range all {
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			test(t, newMachine(t, programs, w))
		})
	}
}

// buildPrograms builds the command and the tracer. It skips the test if this machine cannot trace programs.
func buildPrograms(t *testing.T) (dir string) {
	needs.Program(t, "go")
	dir = t.TempDir()
	build := func(pkg string) {
		output, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", dir, "../../../"+pkg).CombinedOutput()
		if err != nil {
			t.Fatalf("building %s: %v\n%s", pkg, err, output)
		}
	}
	build("internal/testsupport/faildisk/run")
	if probe := (&machine{t: t, programs: dir, root: dir}); probe.run("go version", faildisk.Plan{}).Unsupported {
		t.Skip("the sweep needs ptrace on Linux for x86-64, which this machine lacks or forbids")
	}
	build("cmd/shardfeed")
	return dir
}

func newMachine(t *testing.T, programs string, w workload) *machine {
	m := &machine{workload: w, t: t, programs: programs, root: t.TempDir(), saved: t.TempDir()}
	if strings.HasPrefix(w.command, "python ") && os.Getenv("SHARDFEED_PYTHON") == "" {
		t.Skip("SHARDFEED_PYTHON is not set")
	}
	m.writeInput()
	for _, step := range w.before {
		if report := m.run(step.command, faildisk.Plan{At: step.killedAt}); report.ExitCode != 0 && !report.Reached {
			t.Fatalf("%s: %s", step.command, report.Stderr)
		} else if step.killedAt != (faildisk.Op{}) && !report.Reached {
			t.Fatalf("%s was not killed, because it made only these operations: %v", step.command, report.Ops)
		}
	}
	m.copyState(m.root, m.saved)
	if w.writes { // fill the cache, so that all later runs make the same operations
		m.run(w.command, faildisk.Plan{})
	}
	m.reset()
	report := m.run(w.command, faildisk.Plan{})
	m.usualOps, m.want = report.Ops, m.finish(report)
	isAsExpected := strings.Contains(m.want.messages+m.want.result, w.expect) && (m.want.exitCode != 0) == w.fails
	if !isAsExpected || len(report.Ops) == 0 || w.expect == "" {
		t.Fatalf("without a fault, the outcome is %+v after %d operations; want %q in it", m.want, len(report.Ops), w.expect)
	}
	return m
}

func (m *machine) writeInput() {
	for name, contents := range m.files {
		path, old := filepath.Join(m.root, "data", name), time.Unix(1e9, 0) // the cache waits before it trusts a new file
		m.check(errors.Join(os.MkdirAll(filepath.Dir(path), 0o777), os.WriteFile(path, []byte(contents), 0o666), os.Chtimes(path, old, old)))
	}
}

func (m *machine) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// reset restores the state in which the workload's command starts.
func (m *machine) reset() {
	m.isRebooted, m.printedBeforeCut = false, ""
	m.copyState(m.saved, m.root)
}

// changingDirs returns the directories that each trial starts afresh, and that a power cut affects. Workloads that write
// keep their cache, which makes them faster.
func (m *machine) changingDirs() []string {
	if m.writes {
		return []string{"out"}
	}
	return []string{"out", "cache"}
}

func (m *machine) copyState(from, to string) {
	for _, dir := range m.changingDirs() {
		m.check(os.RemoveAll(filepath.Join(to, dir)))
		if _, err := os.Stat(filepath.Join(from, dir)); err == nil {
			m.check(os.CopyFS(filepath.Join(to, dir), os.DirFS(filepath.Join(from, dir))))
		}
	}
}

// run runs a command under the tracer. Its first word may be shardfeed, python, or job for this test binary.
func (m *machine) run(command string, plan faildisk.Plan) (report faildisk.Report) {
	self, err := os.Executable()
	m.check(err)
	source, err := filepath.Abs("../../../python")
	m.check(err)
	shardfeed := filepath.Join(m.programs, "shardfeed")
	plan.Root, plan.Rebooted, plan.Command = m.root, m.isRebooted && !m.writes, strings.Fields(command)
	switch plan.Command[0] {
	case "shardfeed":
		plan.Command[0] = shardfeed
	case "python":
		plan.Command = []string{os.Getenv("SHARDFEED_PYTHON"), "-c", strings.TrimPrefix(command, "python ")}
	case "job":
		plan.Command = slices.Insert(plan.Command, 0, self)
	}
	input, err := json.Marshal(plan)
	m.check(err)
	ctx, cancel := context.WithTimeout(m.t.Context(), 3*time.Minute)
	defer cancel()
	tracer := exec.CommandContext(ctx, filepath.Join(m.programs, "run"))
	tracer.Env = append(os.Environ(), "GOMAXPROCS=1", "OMP_NUM_THREADS=1", "SHARDFEED_CACHE="+m.root+"/cache", "SHARDFEED_COMMAND="+shardfeed,
		"PYTHONPATH="+source, "PYTHONPYCACHEPREFIX="+m.programs, "PYTHONDONTWRITEBYTECODE=", cacheVariable+"="+m.root+"/cache",
		printedVariable+"="+m.printedBeforeCut)
	tracer.Stdin, tracer.Stderr = bytes.NewReader(input), os.Stderr
	output, err := tracer.Output()
	if err != nil {
		m.t.Fatalf("%s has hung, or the tracer has failed, with %+v: %v", command, plan, err)
	}
	m.check(json.Unmarshal(output, &report))
	return report
}

// finish returns the outcome of the workload, whose command has ended with report. If that has succeeded, finish runs the
// remaining commands first.
func (m *machine) finish(report faildisk.Report) outcome {
	got := outcome{report.ExitCode, report.Stdout, report.Stderr}
	for _, command := range m.after {
		if report.ExitCode == 0 || m.writes && command == m.after[len(m.after)-1] {
			last := m.run(command, faildisk.Plan{})
			got = outcome{max(got.exitCode, last.ExitCode), last.Stdout, got.messages + last.Stderr}
		}
	}
	if m.outputFiles != "" {
		got.result = m.hashFiles(m.outputFiles)
	}
	got.messages = withoutTimes(got.messages)
	return got
}

// chooseOps returns the workload's operations that match, or a sample of them. That includes the first and, unless the workload
// is slow, every sync.
func (m *machine) chooseOps(t *testing.T, match func(faildisk.Op) bool) (ops []faildisk.Op) {
	shortestStride := 1
	if m.isSlow {
		shortestStride = 10
	}
	stride := long.PickNightly(t, shortestStride, max(7, m.stride))
	matches := 0
	for _, op := range m.usualOps {
		if !match(op) || strings.HasPrefix(op.Path, "cache") && !m.testsCache {
			continue
		}
		if matches%stride == 0 || op.Name == "fsync" && !m.skipsSyncs {
			ops = append(ops, op)
		}
		matches++
	}
	return ops
}

// isOutside reports whether path is neither the dataset's directory nor below it.
func (m *machine) isOutside(path string) bool {
	return m.datasetDir != "" && !strings.HasPrefix(path+"/", m.datasetDir+"/")
}
