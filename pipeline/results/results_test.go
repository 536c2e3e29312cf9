package results

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/resultdir"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

func TestMain(m *testing.M) { testcache.Run(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func checkErrorContains(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("got the error %v, want one with %q", err, want)
	}
}

// writeInput writes the numbers first to first+rows-1 to dir/numbers.csv, and returns that path.
func writeInput(t *testing.T, dir string, first, rows int) string {
	text := "x\n"
	for i := range rows {
		text += fmt.Sprintln(first + i)
	}
	path := filepath.Join(dir, "numbers.csv")
	must(t, os.WriteFile(path, []byte(text), 0o666))
	return path
}

func files(path string) pipeline.Dataset { return pipeline.Files(path, shards.Options{}) }

// testJob is a job whose result for a row is the row's number.
type testJob struct {
	input   pipeline.Dataset
	out     string
	ranks   int
	reading pipeline.Config
	writing Config
	onRank  func(*testJob) // changes one rank's copy of the job
	onBatch func(*batch.Batch) error
	result  func(row int) any // if set, returns the result instead of the row's number
}

func newJob(t *testing.T, rows int) testJob {
	return testJob{
		input:   files(writeInput(t, t.TempDir(), 100, rows)),
		out:     filepath.Join(t.TempDir(), "out"),
		reading: pipeline.Config{GlobalBatch: 4, Order: "sequential"},
	}
}

func (j testJob) run(ctx context.Context) error {
	errs := make([]error, max(1, j.ranks))
	err := local.Spawn(ctx, len(errs), func(ctx context.Context, group *local.Group) error {
		errs[group.Rank()] = j.runRank(ctx, group) // not returned, because Write itself must stop the other ranks
		return nil
	}).Wait()
	return cmp.Or(errs[0], errors.Join(errs...), err)
}

func (j testJob) runRank(ctx context.Context, group *local.Group) error {
	j.reading.Rank, j.reading.World, j.writing.Group = group.Rank(), group.Size(), group
	j.reading.Warn = func(string) {}
	if j.onRank != nil {
		j.onRank(&j)
	}
	data, err := j.input.Open(ctx, j.reading)
	if err != nil {
		return err
	}
	defer data.Close()
	return Write(ctx, j.out, data, j.writing, func(_ context.Context, b *batch.Batch) (results []any, _ error) {
		if j.onBatch != nil {
			if err := j.onBatch(b); err != nil {
				return nil, err
			}
		}
		rows := slices.Clone(b.Samples[:b.Rows()])
		for _, bad := range b.Dropped {
			rows = append(rows, bad.Sample)
		}
		for _, row := range rows {
			if j.result != nil {
				results = append(results, j.result(row))
			} else {
				results = append(results, row)
			}
		}
		return results, nil
	})
}

// runUntil runs the job and makes its last rank fail at the given step.
func (j testJob) runUntil(t *testing.T, step int) {
	t.Helper()
	j.onRank = func(j *testJob) {
		j.onBatch = func(b *batch.Batch) error {
			if b.Index == step && j.reading.Rank == j.reading.World-1 {
				return errors.New("interrupted")
			}
			return nil
		}
	}
	checkErrorContains(t, j.run(t.Context()), "interrupted")
}

// readFiles returns the contents of the files in dir by name, excluding the lock file.
func readFiles(t *testing.T, dir string) map[string]string {
	entries, err := os.ReadDir(dir)
	must(t, err)
	byName := map[string]string{}
	for _, entry := range entries {
		text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		must(t, err)
		byName[entry.Name()] = string(text)
	}
	delete(byName, ".lock")
	return byName
}

// checkRows checks that dir has one line for each of the rows 0 to n-1.
func checkRows(t *testing.T, dir string, n int) {
	t.Helper()
	var got, want []int
	for name, text := range readFiles(t, dir) {
		if !strings.HasSuffix(name, ".jsonl") {
			continue
		}
		for line := range strings.Lines(text) {
			row, err := strconv.Atoi(strings.TrimSpace(line))
			must(t, err)
			got = append(got, row)
		}
	}
	for row := range n {
		want = append(want, row)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Fatalf("got the rows %v, want each of %d rows once", got, n)
	}
}

// checkRejected checks that the job fails without changing its directory.
func (j testJob) checkRejected(t *testing.T, want string) {
	t.Helper()
	before := readFiles(t, j.out)
	checkErrorContains(t, j.run(t.Context()), want)
	if after := readFiles(t, j.out); !maps.Equal(before, after) {
		t.Errorf("the directory changed from %q to %q", before, after)
	}
}

// everyStep is a Config.Interval that has always elapsed, even if the clock has not ticked since the last commit.
const everyStep = -time.Nanosecond

// TestEachRowIsWrittenOnce resumes random jobs from copies of their directory, as a kill would have left it.
func TestEachRowIsWrittenOnce(t *testing.T) {
	seeds := long.Pick[uint64](t, 30, 5)
	if long.ShortOnWindows() {
		seeds = 5 // one for each order
	}
	for seed := range seeds {
		random := rand.New(rand.NewPCG(seed, 0))
		rows := 1 + random.IntN(30)
		j := newJob(t, rows)
		j.reading.Tail = []sampler.Tail{sampler.Pad, sampler.Uneven}[random.IntN(2)]
		j.reading.Order = []string{"sequential", "shuffled", "torch", "interleaved", "streaming:auto"}[seed%5]
		if seed%3 == 0 {
			lengths := make([]float64, rows)
			for row := range lengths {
				lengths[row] = float64(1 + random.IntN(4))
			}
			j.input = j.input.BucketBy(pipeline.Bucketing{Size: 6, Lengths: lengths})
		}
		j.reading.SkipBad, j.reading.DropBad = rows, true
		j.reading.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
			if slices.Contains(b.Samples, 5) {
				return nil, &batch.SampleError{Sample: 5, Err: errors.New("bad")}
			}
			return b, nil
		}
		for range 4 {
			var copies []string
			j.ranks = 1 + random.IntN(4)
			j.writing.Interval = []time.Duration{everyStep, time.Hour}[random.IntN(2)]
			j.writing.Progress = func(int, int) {
				copies = append(copies, t.TempDir())
				must(t, os.CopyFS(copies[len(copies)-1], os.DirFS(j.out)))
			}
			must(t, j.run(t.Context()))
			checkRows(t, j.out, rows)
			j.out = copies[random.IntN(len(copies))]
		}
	}
}

func TestCommitsFollowTheInterval(t *testing.T) {
	for interval, want := range map[time.Duration]string{
		time.Hour: "0/3:0 1/3:0 1/3:1 2/3:1 3/3:1 3/3:3 ",
		everyStep: "0/3:0 1/3:1 1/3:1 2/3:2 3/3:3 3/3:3 ",
	} {
		j, got := newJob(t, 12), ""
		j.writing.Interval = interval
		j.writing.Progress = func(done, total int) {
			var saved checkpoint
			must(t, (&directory{name: j.out}).readJSON(resultdir.Checkpoint, &saved))
			got += fmt.Sprintf("%d/%d:%d ", done, total, saved.Cursor.Epoch*total+saved.Cursor.Step)
		}
		j.runUntil(t, 1) // an error commits the finished steps
		j.ranks = 2
		must(t, j.run(t.Context()))
		must(t, j.run(t.Context()))
		if got != want {
			t.Errorf("interval %v: the done/total:committed steps are %s, want %s", interval, got, want)
		}
	}
}

func TestErrorOnOneRankReachesRankZero(t *testing.T) {
	j := newJob(t, 12)
	j.ranks = 3
	j.runUntil(t, 1)
	must(t, j.run(t.Context()))
	checkRows(t, j.out, 12)
}

func TestChangedInputIsRefused(t *testing.T) {
	j, dir := newJob(t, 6), t.TempDir()
	first := j.input
	setSecond := func(path string) { j.input = pipeline.Concat(first, files(path)) }
	setSecond(writeInput(t, dir, 100, 6))
	j.writing.Fingerprint = "a model that never ran"
	j.runUntil(t, 0)
	j.writing.Fingerprint = "model" // allowed, because nothing is committed
	j.runUntil(t, 1)
	j.runUntil(t, 2)

	changed := j
	changed.writing.Fingerprint = "another model"
	changed.checkRejected(t, "Config.Fingerprint")
	changed = j
	changed.reading.Order = "shuffled"
	changed.checkRejected(t, "cannot resume")
	writeInput(t, dir, 200, 6)
	j.checkRejected(t, "a file was modified")
	writeInput(t, dir, 100, 7)
	j.checkRejected(t, "added, removed")

	setSecond(writeInput(t, t.TempDir(), 100, 6)) // a copy of the original
	must(t, j.run(t.Context()))
	checkRows(t, j.out, 12)
}

func TestChangedSelectionIsRefused(t *testing.T) {
	j := newJob(t, 12)
	j.reading.Select = []int{0, 1, 2, 3, 4}
	j.runUntil(t, 1)
	j.reading.Select = []int{4, 3, 2, 1, 0}
	j.checkRejected(t, "Config.Select")
}

func TestLargeInputIsComparedByTimestamps(t *testing.T) {
	defer func(limit int64) { maxChecksumBytes = limit }(maxChecksumBytes)
	maxChecksumBytes = 1
	j := newJob(t, 12)
	j.runUntil(t, 1)
	j.runUntil(t, 2)
	j.input = newJob(t, 12).input
	j.checkRejected(t, "modified or copied")
	must(t, os.Remove(filepath.Join(j.out, resultdir.Input))) // as the error advises
	must(t, j.run(t.Context()))
	checkRows(t, j.out, 12)
}

func TestSecondJobIsRefused(t *testing.T) {
	j := newJob(t, 8)
	second := j
	j.writing.Progress = func(int, int) { second.checkRejected(t, "is in use") }
	must(t, j.run(t.Context()))
	checkRows(t, j.out, 8)
}

func TestDamagedDirectoryIsRefused(t *testing.T) {
	for _, c := range []struct{ name, text, want string }{
		{"rank-0.jsonl", "0\n", "missing or truncated"},
		{"rank-1.jsonl", "0\n", "does not belong"},
		{resultdir.Checkpoint, `{"cursor":`, "is corrupt"},
		{resultdir.Checkpoint, `{"sizes":[8]}`, "is corrupt"},
		{resultdir.Checkpoint, `{"sizes":[-1]}`, "is corrupt"},
		{resultdir.Checkpoint, `{"weights":[1]}`, "does not belong"},
		{resultdir.Input, ``, "is corrupt"},
	} {
		j := newJob(t, 8)
		j.runUntil(t, 1)
		must(t, os.WriteFile(filepath.Join(j.out, c.name), []byte(c.text), 0o666))
		j.checkRejected(t, c.want)
	}
}

func TestFileDeletedDuringTheRunIsReported(t *testing.T) {
	needs.ChangingOpenFiles(t)
	j := newJob(t, 4)
	j.onBatch = func(*batch.Batch) error { return os.Remove(filepath.Join(j.out, "rank-0.jsonl")) }
	checkErrorContains(t, j.run(t.Context()), "missing or truncated")
}

func TestFullDiskKeepsFinishedSteps(t *testing.T) {
	needs.Linux(t, "/dev/full")
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip("this system has no /dev/full")
	}
	out, err := lockDirectory(t.TempDir(), nil)
	must(t, err)
	defer out.close()
	must(t, out.openForAppend(2, &inputFingerprint{}))
	must(t, out.appendLines([][]byte{[]byte("0\n"), []byte("1\n")}, sampler.Cursor{Step: 1}))
	must(t, out.files[1].Close())
	out.files[1] = full
	checkErrorContains(t, out.appendLines([][]byte{[]byte("2\n"), []byte("3\n")}, sampler.Cursor{Step: 2}), "free some space")
	checkRows(t, out.name, 2)
}

func TestSettingsThatLoseOrRepeatRowsAreRefused(t *testing.T) {
	other := writeInput(t, t.TempDir(), 1000, 8)
	for want, change := range map[string]func(*testJob){
		"reads for rank 0 of 1": func(j *testJob) { j.reading.Rank, j.reading.World = 0, 0 },
		"Config.DropLast":       func(j *testJob) { j.reading.DropLast = true },
		"sampler.Drop":          func(j *testJob) { j.reading.Tail = sampler.Drop },
		"set Config.DropBad":    func(j *testJob) { j.reading.SkipBad = 1 },
		"Config.AllowChanges":   func(j *testJob) { j.reading.AllowChanges = true },
		"sampler settings":      func(j *testJob) { j.reading.Seed = 1 },
		"different input files": func(j *testJob) { j.input = files(other) },
		"different values of":   func(j *testJob) { j.writing.Fingerprint = "other" },
		"returned 3 results, but 2": func(j *testJob) {
			j.onBatch = func(b *batch.Batch) error {
				b.Dropped = append(b.Dropped, &batch.SampleError{})
				return nil
			}
		},
	} {
		j := newJob(t, 8)
		j.ranks = 2
		j.onRank = func(j *testJob) {
			if j.reading.Rank == 1 {
				change(j)
			}
		}
		checkErrorContains(t, j.run(t.Context()), want)
	}
}

func TestOrdersThatLoseOrRepeatRowsAreRefused(t *testing.T) {
	for name, change := range map[string]func(*testJob){
		"Mix":       func(j *testJob) { j.input = pipeline.Mix([]pipeline.Dataset{j.input, j.input}, []float64{3, 1}, 0) },
		"short Mix": func(j *testJob) { j.input = pipeline.Mix([]pipeline.Dataset{j.input, j.input}, []float64{1, 1}, 4) },
		"Weighted":  func(j *testJob) { j.input = j.input.Weighted([]float64{1, 0, 1, 1}, 0) },
		"Sampler": func(j *testJob) {
			j.reading.Sampler = func([]int) (sampler.Order, error) { return sampler.Shuffled(3), nil }
		},
	} {
		t.Run(name, func(t *testing.T) {
			j := newJob(t, 4)
			j.reading.Order = ""
			change(&j)
			checkErrorContains(t, j.run(t.Context()), "repeats or omits rows")
		})
	}
}

// Write must fail if a source's SkipBad option makes the pipeline replace the rows of a missing shard.
func TestReplacingMissingShardIsRefused(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shards")
	writer, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: 4})
	must(t, err)
	must(t, errors.Join(writer.Write(batch.Values("x", make([]int64, 12))), writer.Close()))
	paths, err := filepath.Glob(filepath.Join(dir, "*.arrow"))
	must(t, err)
	must(t, os.Remove(paths[1]))
	j := newJob(t, 12)
	j.input = pipeline.Files(dir, shards.Options{SkipBad: 4})
	checkErrorContains(t, j.run(t.Context()), "set Config.DropBad")

	j.reading.SkipBad, j.reading.DropBad = 4, true
	must(t, j.run(t.Context()))
	checkRows(t, j.out, 12)
}

func TestChangedBucketsAreRefused(t *testing.T) {
	j := newJob(t, 4)
	rows := j.input
	j.reading.GlobalBatch = 1
	j.input = rows.BucketBy(pipeline.Bucketing{Size: 6, Lengths: []float64{2, 2, 3, 3}})
	j.runUntil(t, 1)
	j.input = rows.BucketBy(pipeline.Bucketing{Size: 6, Lengths: []float64{3, 2, 3, 2}})
	j.checkRejected(t, "cannot resume")
}

// A single-process job stops when its context is canceled, and can then resume. It has no Group, so only the pipeline
// can report the cancellation.
func TestCancelledJobResumes(t *testing.T) {
	j := newJob(t, 400)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cancelled := j
	cancelled.onRank = func(j *testJob) { j.writing.Group = nil }
	cancelled.onBatch = func(*batch.Batch) error {
		cancel()
		return nil
	}
	checkErrorContains(t, cancelled.run(ctx), "results: ")
	must(t, j.run(t.Context()))
	checkRows(t, j.out, 400)
}

func TestEmptySelectionWritesNothing(t *testing.T) {
	j := newJob(t, 4)
	j.reading.Select = []int{}
	must(t, j.run(t.Context()))
	checkRows(t, j.out, 0)
}

// TestStoredDirectoryResumes resumes testdata/v0.10.0, the output of a two-rank job that stopped after one step.
// Never change that directory.
func TestStoredDirectoryResumes(t *testing.T) {
	j := newJob(t, 10)
	j.writing.Fingerprint = "model"
	must(t, os.CopyFS(j.out, os.DirFS("testdata/v0.10.0")))
	changed := j
	changed.input = files(writeInput(t, t.TempDir(), 200, 10))
	changed.checkRejected(t, "a file was modified")
	var steps []int
	j.onBatch = func(b *batch.Batch) error {
		steps = append(steps, b.Index)
		return nil
	}
	must(t, j.run(t.Context()))
	checkRows(t, j.out, 10)
	if !slices.Equal(steps, []int{1, 2}) {
		t.Errorf("the job ran the steps %v, want 1 and 2", steps)
	}
}

func TestLargeResultsAreAppendedBeforeTheCommit(t *testing.T) {
	j := newJob(t, 8)
	j.writing.Interval = time.Hour
	j.result = func(int) any { return strings.Repeat("a", maxBufferedBytes/4) }
	j.writing.Progress = func(done, _ int) {
		if lines := strings.Count(readFiles(t, j.out)["rank-0.jsonl"], "\n"); lines != 4*done {
			t.Errorf("after %d steps, the file has %d lines, want %d", done, lines, 4*done)
		}
	}
	must(t, j.run(t.Context()))
}
