package results

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/resultdir"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// lockLocally opens the directory of j as a job on another machine would, whose lock no other job can see.
func lockLocally(t *testing.T, j testJob) *directory {
	out, err := lockDirectory(j.out, nil)
	must(t, err)
	must(t, out.unlock())
	t.Cleanup(func() { out.close() })
	return out
}

// stalledJob returns the directory of a job that has committed step 0 of j, and appended step 1.
func stalledJob(t *testing.T, j testJob) *directory {
	j.runUntil(t, 1)
	out := lockLocally(t, j)
	var input inputFingerprint
	must(t, out.readJSON(resultdir.Input, &input))
	must(t, out.openForAppend(1, &input))
	next := out.committed.Cursor
	next.Step++
	must(t, out.appendLines([][]byte{[]byte("4\n5\n6\n7\n")}, next))
	return out
}

func TestStalledJobChangesNothingAfterTakeover(t *testing.T) {
	for name, takeOver := range map[string]func(*testing.T, testJob){
		"finished":                 func(t *testing.T, j testJob) { must(t, j.run(t.Context())) },
		"stopped at once":          func(t *testing.T, j testJob) { j.runUntil(t, 1) },
		"stopped at the same size": func(t *testing.T, j testJob) { j.runUntil(t, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			j := newJob(t, 16)
			stalled := stalledJob(t, j)
			takeOver(t, j)
			before := readFiles(t, j.out)
			for _, err := range []error{
				stalled.appendLines([][]byte{[]byte("8\n")}, sampler.Cursor{Step: 3}),
				stalled.commit(),
				stalled.saveCheckpoint(),
				stalled.truncateFiles(),
				stalled.releaseOwnership(),
				stalled.finish(),
			} {
				checkErrorContains(t, err, "in use by another job")
			}
			if after := readFiles(t, j.out); !maps.Equal(before, after) {
				t.Errorf("the stalled job changed the directory from %q to %q", before, after)
			}
			must(t, j.run(t.Context()))
			checkRows(t, j.out, 16)
		})
	}
}

// The foreign line stands for a job that stalled between its check and its append, or for a job of release 0.10.
func TestForeignLinesAreNeverCommitted(t *testing.T) {
	for afterStep := range 4 {
		j := newJob(t, 12)
		j.writing.Interval = everyStep
		overlapping := j
		overlapping.writing.Progress = func(done, _ int) {
			if done == afterStep {
				path := filepath.Join(j.out, "rank-0.jsonl")
				must(t, os.WriteFile(path, []byte(readFiles(t, j.out)["rank-0.jsonl"]+"0\n"), 0o666))
			}
		}
		checkErrorContains(t, overlapping.run(t.Context()), "in use by another job")
		if lines := strings.Count(readFiles(t, j.out)["rank-0.jsonl"], "\n"); lines != 4*afterStep+1 {
			t.Errorf("the file has %d lines, so the job wrote or truncated after the foreign line of step %d", lines, afterStep)
		}
		must(t, j.run(t.Context()))
		checkRows(t, j.out, 12)
	}
}

func TestForeignLineBeforeCommitIsDetected(t *testing.T) {
	stalled := stalledJob(t, newJob(t, 16))
	_, err := stalled.files[0].WriteString("4\n")
	must(t, err)
	checkErrorContains(t, stalled.commit(), "has 18 bytes instead of 16")
}

func TestNewJobYieldsToOneThatCommits(t *testing.T) {
	j := newJob(t, 16)
	running := stalledJob(t, j)
	late := lockLocally(t, j)
	must(t, running.commit()) // while the late job hashes its input
	checkErrorContains(t, late.openForAppend(1, &inputFingerprint{}), "in use by another job")
	must(t, running.checkOwner())
	checkErrorContains(t, late.writeMarker(), "in use by another job") // as if the commit had come just after the first check
	checkRows(t, j.out, 8)
}

// openOutput opens path as a dataset, and returns its number of rows and the warnings.
func openOutput(t *testing.T, path string) (rows int, warnings []string) {
	var cfg pipeline.Config
	cfg.Warn = func(warning string) { warnings = append(warnings, warning) }
	data, err := pipeline.Open(t.Context(), path, cfg)
	must(t, err)
	defer data.Close()
	return data.Len(), warnings
}

func TestUnfinishedOutputIsRefused(t *testing.T) {
	j := newJob(t, 17)
	j.reading.GlobalBatch = 12
	write := func(stopAt int) error {
		j.ranks = 12 // rank 10 sorts before rank 2
		j.result = func(row int) any { return map[string]int{"row": row} }
		j.onBatch = func(b *batch.Batch) error {
			if b.Index == stopAt && b.Samples[0] == 12 {
				return fmt.Errorf("interrupted")
			}
			return nil
		}
		return j.run(t.Context())
	}
	paths := []string{j.out, j.out + "/*", j.out + "/*.jsonl", j.out + "/rank-{0..11}.jsonl", filepath.Dir(j.out)}
	checkErrorContains(t, write(1), "interrupted")
	for _, path := range paths {
		var cfg pipeline.Config
		if !strings.Contains(path, "{") { // a list of files is read as it is
			_, err := pipeline.Open(t.Context(), path, cfg)
			checkErrorContains(t, err, "unfinished")
			cfg.Split = "*"
		}
		data, err := pipeline.Open(t.Context(), path, cfg)
		must(t, err)
		if data.Len() != 12 {
			t.Errorf("%s has %d rows, want the 12 that were written", path, data.Len())
		}
		must(t, data.Close())
	}
	for range 2 { // a finished job stays finished
		must(t, write(-1))
		for _, path := range paths {
			if rows, warnings := openOutput(t, path); rows != 17 || len(warnings) != 0 {
				t.Errorf("%s has %d rows and the warnings %q, want 17 and none", path, rows, warnings)
			}
		}
	}
}

func TestMountedBucketGetsWarning(t *testing.T) {
	defer func() { mountOf = disk.MountOf }()
	for mount, wantWarnings := range map[disk.Mount]int{{}: 0, {Remote: true, FUSE: true}: 0, {Remote: true, Bucket: true}: 1} {
		mountOf = func(uint64) disk.Mount { return mount }
		var warnings []string
		out, err := lockDirectory(t.TempDir(), func(warning string) { warnings = append(warnings, warning) })
		must(t, err)
		must(t, out.close())
		if len(warnings) != wantWarnings || len(readFiles(t, out.name)) != 0 {
			t.Errorf("%+v gives the warnings %q and leaves %q, want %d warnings and no file", mount, warnings, readFiles(t, out.name), wantWarnings)
		}
	}
}

func TestMountThatCannotTruncateGetsWarning(t *testing.T) {
	defer func() { truncate = os.Truncate }()
	truncate = func(string, int64) error { return os.ErrPermission }
	var warnings string
	warnAboutMount(t.TempDir(), func(warning string) { warnings += warning })
	if !strings.Contains(warnings, "cannot truncate") {
		t.Errorf("the warnings are %q, want one about truncating", warnings)
	}
}
