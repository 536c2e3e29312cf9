package writing

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// startEarlierJob writes parts 0 and 1 of a job with three parts, and the start of part 2. It then changes the job's
// format version to 3. The shards equal those that the job writes now, but must still be replaced.
func startEarlierJob(t *testing.T, isObjectStore bool) destination {
	var p destination
	var put func(name, content string)
	if isObjectStore {
		store, bucket := newS3DestinationAndBucket(t)
		p, put = store, func(name, content string) { bucket.Put(strings.SplitN(p.out, "/", 4)[3]+"/"+name, []byte(content)) }
	} else {
		p, put = newLocalDestination(t), func(name, content string) {
			if err := os.WriteFile(name, []byte(content), 0o666); err != nil {
				t.Fatal(err)
			}
		}
	}
	partOfThree(0).mustRunJob(t, p.out)
	partOfThree(1).mustRunJob(t, p.out)
	killed := partOfThree(2)
	killed.maxBytes = encodedSize(30) * 2 / 3
	if err := killed.runJob(t, p.out); !errors.Is(err, errIncomplete) {
		t.Fatal(err)
	}
	for name, content := range p.files() {
		if filepath.Ext(name) == ".json" {
			put(name, strings.ReplaceAll(content, `"version":4`, `"version":3`))
		}
	}
	return p
}

func partOfThree(part int) fakePython {
	return fakePython{Job: Job{Part: part, Parts: 3, Resume: true, rowsPerShard: 5, Fingerprint: fingerprintWithSeed("1")}}
}

func TestEarlierJobWithOtherSettingsIsKept(t *testing.T) {
	for _, isObjectStore := range []bool{false, true} {
		p := startEarlierJob(t, isObjectStore)
		before := p.files()
		changed := partOfThree(0)
		changed.Fingerprint = fingerprintWithSeed("2")
		checkInputError(t, changed.runJob(t, p.out), "seed changed from 1 to 2")
		after := p.files()
		for name, content := range before {
			isLock := filepath.Base(name) == ".lock" // each holder writes to it
			if now, ok := after[name]; !ok || now != content && !isLock {
				t.Errorf("%s was changed or removed", name)
			}
			delete(after, name)
		}
		for name := range after {
			t.Errorf("%s was added", name)
		}
	}
}

// A part that was done remains an orphan until it is done again, wherever the attempts at it are killed.
func TestOrphanSurvivesKilledAttempts(t *testing.T) {
	for _, isObjectStore := range []bool{false, true} {
		p := startEarlierJob(t, isObjectStore)
		checkOrphans := func(want ...int) {
			t.Helper()
			if o := p.readJobSummary(t); o.Finished || !o.Earlier.MustRecompute || !slices.Equal(o.Earlier.Orphans, want) {
				t.Fatalf("%s: got %+v, want an unfinished job with the orphans %v", p.out, o, want)
			}
		}
		partOfThree(2).mustRunJob(t, p.out)
		checkOrphans(0, 1)
		for part := range 2 {
			adopted := partOfThree(part)
			adopted.IsAdopted = true
			for _, adopted.maxBytes = range []int{1, 20, encodedSize(30) * 2 / 3}[:3-part] { // part 1 has no rows
				if err := adopted.runJob(t, p.out); !errors.Is(err, errIncomplete) {
					t.Fatal(err)
				}
				checkOrphans([]int{0, 1}[part:]...)
			}
			adopted.maxBytes = 0
			adopted.mustRunJob(t, p.out)
		}
		p.verifyAndReadShards(t)
	}
}

func TestPartsOfEarlierJobStartAgainConcurrently(t *testing.T) {
	for _, isObjectStore := range []bool{false, true} {
		p := startEarlierJob(t, isObjectStore)
		before := p.files()
		var group sync.WaitGroup
		for part := range 3 {
			group.Go(func() {
				python := partOfThree(part)
				python.onStatus = func(s status) {
					if s.Used != 0 || s.Done {
						t.Errorf("part %d continues from %+v", part, s.progress)
					}
				}
				if err := python.runJob(t, p.out); err != nil {
					t.Errorf("part %d: %v", part, err)
				}
			})
		}
		group.Wait()
		p.verifyAndReadShards(t)
		for name := range p.files() {
			if _, isKept := before[name]; isKept {
				t.Errorf("%s of the earlier job is in the output", name)
			}
		}
	}
}
