package writing

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// Two attempts write the same part of a job at the same time. The slower attempt fails with ErrOvertaken if its rows
// differ or the faster attempt has finished the whole job. In every case, the final output is correct.
func TestConcurrentAttemptsAtSamePart(t *testing.T) {
	other := func(first, end int) rowBatch {
		b := makeRowBatch(first, end)
		if b.Rows > 0 {
			batch.View[int32](b.Data[0])[0] = -1
		}
		return b
	}
	for _, parts := range long.Pick(t, []int{1, 2}, []int{2}) {
		for _, bytes := range []int{encodedSize(30), 0} {
			for _, differs := range []bool{false, true} {
				p, job := newS3Destination(t), Job{Parts: parts, Resume: true, rowsPerShard: 5}
				first := fakePython{Job: job, onStatus: func(status) { _ = fakePython{Job: job, maxBytes: bytes}.runJob(t, p.out) }}
				if differs {
					first.makeBatch = other
				}
				err := first.runJob(t, p.out)
				finished := parts == 1 && bytes == 0
				if errors.Is(err, ErrOvertaken) != (differs || finished) || err != nil && !errors.Is(err, ErrOvertaken) {
					t.Errorf("%d parts, %d bytes, differs %v: %v", parts, bytes, differs, err)
				}
				for job.Part = range parts {
					fakePython{Job: job}.mustRunJob(t, p.out)
				}
				p.verifyAndReadShards(t)
			}
		}
	}
}

func TestUploadIsRemovedOnAbortButKeptOnCrash(t *testing.T) {
	p, job := newS3Destination(t), Job{Parts: 1, rowsPerShard: 5}
	giveUp := func(s status) {
		if err := os.WriteFile(s.GiveUp, nil, 0o666); err != nil {
			t.Error(err)
		}
	}
	if err := (fakePython{Job: job, maxBytes: encodedSize(30), onStatus: giveUp}).runJob(t, p.out); !errors.Is(err, errIncomplete) {
		t.Fatal(err)
	}
	p.checkEmpty(t)

	renamed := func(first, end int) rowBatch {
		b := makeRowBatch(first, end)
		if first > 60 {
			b.Data[0].Name = "y"
		}
		return b
	}
	checkInputError(t, fakePython{Job: job, makeBatch: renamed}.runJob(t, p.out), "the same columns")
	p.checkEmpty(t)

	if err := (fakePython{Job: job, maxBytes: encodedSize(30)}).runJob(t, p.out); !errors.Is(err, errIncomplete) { // simulates a killed process
		t.Fatal(err)
	}
	if got := p.readJobSummary(t).Progress[0]; got.Rows == 0 || got.Rows%5 != 0 || got.Done {
		t.Errorf("progress after a crash is %+v, want an unfinished part with whole shards of 5 rows", got)
	}
}

func TestNonEmptyOrReadOnlyBucketIsRejectedEarly(t *testing.T) {
	p, bucket := newS3DestinationAndBucket(t)
	fails := func(out string, want error) {
		t.Helper()
		before := p.files()
		offered := func(status) { t.Error("Python was asked for rows") }
		for _, err := range []error{Check(t.Context(), nil, out, true), fakePython{Job: Job{Parts: 1}, onStatus: offered}.runJob(t, out)} {
			if err == nil || want != nil && !errors.Is(err, want) || !strings.Contains(err.Error(), out) {
				t.Errorf("got %v, want %v with %s", err, want, out)
			}
		}
		if after := p.files(); !maps.Equal(after, before) {
			t.Errorf("the bucket has %q", slices.Sorted(maps.Keys(after)))
		}
	}
	for _, name := range []string{"notes.txt", "index.json", receiptName} {
		key := strings.SplitN(p.out, "/", 4)[3] + "/" + name
		bucket.Put(key, []byte("[]"))
		fails(p.out, fs.ErrExist)
		bucket.Delete(key)
	}
	bucket.SetReadOnly(true)
	fails(p.out, fs.ErrPermission)
}
