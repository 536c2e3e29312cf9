package output

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

var (
	errKilled   = errors.New("killed")
	errOtherJob = errors.New("another job")
)

const segmentsPerPart = 3

// runPart runs one part of a two-part job, writes one row per segment, and returns the values written. It simulates a
// crash just before segment killedAt; pass -1 to run to completion.
func runPart(t *testing.T, j Job, seed, part, killedAt int) (written []int64, complete bool, err error) {
	j.Suffix, j.Receipt = ".parts", ".receipt"
	j.Config = upload.Config{Part: part, Parts: 2, Resume: true, Plan: fmt.Appendf(nil, `{"seed":%d}`, seed)}
	j.Agree = func(stored json.RawMessage) error {
		var plan struct{ Seed int }
		if json.Unmarshal(stored, &plan) != nil || plan.Seed != seed {
			return errOtherJob
		}
		return nil
	}
	write := func(a Attempt, recorded Part) error {
		for segment := len(recorded.Segments); segment < segmentsPerPart && !recorded.Done; segment++ {
			if segment == killedAt {
				return errKilled
			}
			w, err := write.Create(filepath.Join(a.Dir(segment), TableName), write.WriterConfig{})
			if err != nil {
				return err
			}
			value := int64(10*part + segment)
			written = append(written, value)
			if err := errors.Join(w.Write(batch.Values("n", []int64{value})), w.Close(), a.Add(segment, "", nil)); err != nil {
				return err
			}
		}
		return a.Done(nil)
	}
	complete, err = j.Run(t.Context(), Writer{
		Write:  write,
		Join:   func(Attempt, []Part) ([]byte, error) { return j.Plan, nil },
		Accept: func(receipt []byte) error { return j.Agree(receipt) },
	})
	return written, complete, err
}

// Two parts of a job that ran with different plans must not be joined. If Job.Compare is not set, the mismatch can
// only be detected when joining.
func TestJoinRejectsPartsWithDifferentPlans(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	j := Job{Out: filepath.Join(t.TempDir(), "out")}
	if _, _, err := runPart(t, j, 1, 0, -1); err != nil {
		t.Fatal(err)
	}
	if _, complete, err := runPart(t, j, 2, 1, -1); complete || !errors.Is(err, errOtherJob) {
		t.Fatalf("complete is %t and the error is %v, want errOtherJob", complete, err)
	}
}

// A two-part job must behave the same in a directory, with or without locks, and on S3. Finished parts are not
// rewritten, an interrupted part resumes, and a job with a different plan is rejected.
func TestJobResumesOnLocalDiskAndS3(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	bucket := &testserver.Bucket{}
	testserver.StartS3(t, bucket)
	parent := t.TempDir()
	for name, j := range map[string]Job{
		"folder":               {Out: filepath.Join(parent, "locked")},
		"folder without locks": {Out: filepath.Join(parent, "repeatable"), Repeatable: true},
		"store":                {Out: "s3://" + bucket.Name + "/out"},
	} {
		for i, c := range []struct {
			seed, part, killedAt int
			written              []int64
			complete             bool
			err                  error
		}{
			{seed: 1, part: 0, killedAt: -1, written: []int64{0, 1, 2}},
			{seed: 1, part: 0, killedAt: -1},
			{seed: 1, part: 1, killedAt: 1, written: []int64{10}, err: errKilled},
			{seed: 2, part: 1, killedAt: -1, err: errOtherJob},
			{seed: 1, part: 1, killedAt: -1, written: []int64{11, 12}, complete: true},
			{seed: 1, part: 0, killedAt: -1, complete: true},
			{seed: 2, part: 0, killedAt: -1, err: errOtherJob},
		} {
			written, complete, err := runPart(t, j, c.seed, c.part, c.killedAt)
			if !slices.Equal(written, c.written) || complete != c.complete || !errors.Is(err, c.err) {
				t.Fatalf("%s, run %d: wrote %v, complete %t, error %v", name, i, written, complete, err)
			}
		}
		table, err := storage.Open(j.Out, storage.Options{Checksums: true})
		if err != nil {
			t.Fatal(err)
		}
		defer table.Close()
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{0, 1, 2, 3, 4, 5}})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Release()
		if got := batch.View[int64](b.Column("n")); table.Len() != 6 || !slices.Equal(got, []int64{0, 1, 2, 10, 11, 12}) {
			t.Errorf("%s has %d rows, the first %v", name, table.Len(), got)
		}
	}
	if left, _ := os.ReadDir(parent); len(left) != 2 {
		t.Errorf("the parent directory contains %v, want only the two outputs", left)
	}
}
