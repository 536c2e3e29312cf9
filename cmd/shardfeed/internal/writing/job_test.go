package writing

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write/output"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

const inputRows = 90

// tokensForRow returns the tokens that the simulated transform produces for an input row, or nil if it drops the row.
func tokensForRow(row int) []int32 {
	switch {
	case row%4 == 1 || 30 <= row && row < 60:
		return nil
	case row < 70:
		return []int32{int32(row), 0}
	}
	return slices.Repeat([]int32{int32(row)}, 1+row%3)
}

// rowBatch is the transform's output for a range of input rows.
type rowBatch struct {
	sourceRows
	Data []batch.Column
}

func makeRowBatch(first, end int) (b rowBatch) {
	var rows [][]int32
	for row := first; row < end; row++ {
		if tokensForRow(row) == nil {
			b.Dropped = append(b.Dropped, row-first)
		} else {
			rows = append(rows, tokensForRow(row))
		}
	}
	if b.Rows = len(rows); b.Rows > 0 {
		c := batch.Ragged("x", rows)
		if end <= 70 {
			c = batch.Values("x", slices.Concat(rows...), 2)
		}
		b.Data = []batch.Column{c}
	}
	return b
}

// appendBlock encodes b in the block format that Python sends for tuple rows, and appends the result to out.
func appendBlock(out []byte, b rowBatch) ([]byte, error) {
	h := header{sourceRows: b.sourceRows, Tuples: true}
	var data []byte
	for _, c := range b.Data {
		piece := pieceHeader{Kind: "number", Type: c.Type, Shape: c.Shape, Rows: c.Rows, Array: true}
		h.Columns = append(h.Columns, columnHeader{Name: c.Name, Pieces: []pieceHeader{piece}})
		data = slices.Concat(data, batch.Values("", c.Offsets).Data, c.Data)
	}
	text, err := json.Marshal(h)
	text = bytes.Replace(text, []byte(`"probe":null,`), nil, 1)
	return slices.Concat(out, text, []byte("\n"), data), err
}

// encodedSize returns the number of bytes that fakePython sends for the given number of leading input rows.
func encodedSize(rows int) int {
	p := fakePython{Job: Job{Parts: inputRows / rows}, batchSize: 7}
	_ = p.sendRemainingRows(0) // any error recurs when the test sends the same rows
	return p.input.Len()
}

// fakePython simulates the Python process that feeds Write. When it receives a status message, it sends the remaining
// rows of its part in batches of batchSize rows. To simulate a crash, its output ends after maxBytes bytes.
type fakePython struct {
	Job
	batchSize, maxBytes int
	onStatus            func(status) // if non-nil, called before each reply
	makeBatch           func(first, end int) rowBatch
	input               bytes.Buffer
}

func (p *fakePython) Write(line []byte) (int, error) {
	var s status
	err := json.Unmarshal(line, &s)
	if p.onStatus != nil {
		p.onStatus(s)
	}
	p.input.WriteString("{}\n")
	if !s.Done && err == nil {
		err = p.sendRemainingRows(s.Used)
	}
	return len(line), err
}

func (p *fakePython) sendRemainingRows(rowsConsumed int) (err error) {
	if p.makeBatch == nil {
		p.makeBatch = makeRowBatch
	}
	var input []byte
	end := (p.Part + 1) * inputRows / p.Parts
	for row := p.Part*inputRows/p.Parts + rowsConsumed; row < end && err == nil; row += p.batchSize {
		input, err = appendBlock(input, p.makeBatch(row, min(row+p.batchSize, end)))
	}
	p.input.Write(append(input, "{}\n"...))
	return err
}

func (p fakePython) runJob(t *testing.T, out string) error {
	p.batchSize, p.maxBytes = cmp.Or(p.batchSize, 7), cmp.Or(p.maxBytes, 1e6)
	request := map[string]Job{"job": p.Job}
	if p.isTemporary {
		request = nil
		if err := p.sendRemainingRows(0); err != nil {
			return err
		}
	}
	input := io.MultiReader(jsonLineReader(request), io.LimitReader(&p.input, int64(p.maxBytes)))
	return Write(t.Context(), nil, out, p.rowsPerShard, input, &p, nil)
}

func (p fakePython) mustRunJob(t *testing.T, out string) {
	t.Helper()
	if err := p.runJob(t, out); err != nil {
		t.Fatalf("part %d: %v", p.Part, err)
	}
}

func jsonLineReader(v any) io.Reader {
	text, _ := json.Marshal(v)
	return bytes.NewReader(append(text, '\n'))
}

// destination is an output location in an otherwise empty directory or bucket.
type destination struct {
	out   string
	files func() map[string]string // returns the contents of all files, keyed by path relative to out
}

func newLocalDestination(t *testing.T) destination {
	parent := t.TempDir()
	out := filepath.Join(parent, "out")
	return destination{out, func() map[string]string {
		files := map[string]string{}
		filepath.WalkDir(parent, func(name string, _ fs.DirEntry, _ error) error {
			if name != parent && name != out {
				data, _ := os.ReadFile(name)
				files[strings.TrimPrefix(name, out+string(filepath.Separator))] = string(data)
			}
			return nil
		})
		return files
	}}
}

func newS3Destination(t *testing.T) destination {
	p, _ := newS3DestinationAndBucket(t)
	return p
}

func newS3DestinationAndBucket(t *testing.T) (destination, *testserver.Bucket) {
	temp := t.TempDir()
	t.Setenv(disk.TempDirVariable, temp)
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	t.Cleanup(func() {
		if left, _ := filepath.Glob(filepath.Join(temp, "*shardfeed*")); left != nil {
			t.Errorf("%v are left", left)
		}
	})
	b := new(testserver.Bucket)
	testserver.StartS3(t, b)
	const prefix = "a b+é%20#/out"
	return destination{"s3://" + b.Name + "/" + prefix, func() map[string]string {
		files := map[string]string{}
		for _, key := range b.Keys() {
			data, _ := b.Get(key)
			files[strings.TrimPrefix(key, prefix+"/")] = string(data)
		}
		return files
	}}, b
}

// forEachDestination runs test against a local directory and a fake S3 bucket.
func forEachDestination(t *testing.T, test func(t *testing.T, newPlace func(*testing.T) destination)) {
	t.Run("folder", func(t *testing.T) { test(t, newLocalDestination) })
	t.Run("store", func(t *testing.T) { test(t, newS3Destination) })
}

// verifyAndReadShards checks that the output contains the expected rows and no leftover files. It returns the
// contents of the shard files, sorted by file name.
func (p destination) verifyAndReadShards(t *testing.T) (contents []string) {
	t.Helper()
	table, err := storage.Open(p.out, storage.Options{Checksums: true})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	var all batch.Step
	for row := range table.Len() {
		all.Samples = append(all.Samples, row)
	}
	b, err := table.Read(t.Context(), all)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got, want := b.Column("x"), makeRowBatch(0, inputRows).Data[0]; !bytes.Equal(got.Data, want.Data) || !slices.Equal(got.Offsets, want.Offsets) {
		t.Fatalf("got %v, want %v", got, want)
	}
	files := p.files()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		switch {
		case name == "index.json" || name == ".lengths" || name == receiptName:
		case strings.Contains(files["index.json"], `"`+name+`"`):
			contents = append(contents, files[name])
		default:
			t.Errorf("%s is left", name)
		}
	}
	return contents
}

func (p destination) checkEmpty(t *testing.T) {
	t.Helper()
	if files := p.files(); len(files) > 0 {
		t.Errorf("%q are left", slices.Sorted(maps.Keys(files)))
	}
}

func (p destination) readJobSummary(t *testing.T) (o jobSummary) {
	t.Helper()
	var answer bytes.Buffer
	if err := errors.Join(Watch(t.Context(), nil, p.out, jsonLineReader(nil), &answer), json.Unmarshal(answer.Bytes(), &o)); err != nil {
		t.Fatal(err)
	}
	return o
}

func checkInputError(t *testing.T, err error, text string) {
	t.Helper()
	if _, refused := errors.AsType[InputError](err); !refused || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an InputError that contains %q", err, text)
	}
}

func fingerprintWithSeed(seed string) job.Fingerprint {
	return job.Fingerprint{Plan: map[string]string{"seed": seed}}
}

// corruptSavedRows flips a random bit in one of the files in which an interrupted job saved its unfinished shard. It
// does nothing if there are no such files.
func corruptSavedRows(t *testing.T, out string, random *rand.Rand) {
	saved, _ := filepath.Glob(filepath.Join(filepath.Dir(out), "*/0/*/*/saved"))
	if saved == nil {
		return
	}
	files, _ := filepath.Glob(filepath.Join(filepath.Dir(saved[0]), "*"))
	name := files[random.IntN(len(files))]
	if data, _ := os.ReadFile(name); len(data) > 0 {
		data[random.IntN(len(data))] ^= 4
		if err := os.WriteFile(name, data, 0o666); err != nil {
			t.Fatal(err)
		}
	}
}

// A job that is repeatedly interrupted at random points and resumed writes the same shards as an uninterrupted job,
// even if its saved rows are corrupted between attempts.
func TestResumedJobMatchesUninterruptedJob(t *testing.T) {
	defer func(n int) { shardBytes = n }(shardBytes)
	shardBytes = 100
	shardSizes, rounds := []int{0, 11, 100}, 2
	if triesAll := long.Pick(t, !long.ShortOnWindows(), false); !triesAll {
		shardSizes, rounds = []int{11}, 1
	}
	forEachDestination(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		random := rand.New(rand.NewPCG(1, 2))
		for _, rows := range shardSizes {
			job := Job{Parts: 1, Resume: true, rowsPerShard: rows}
			whole := newLocalDestination(t)
			fakePython{Job: job, batchSize: inputRows}.mustRunJob(t, whole.out)
			for range rounds {
				p := newPlace(t)
				most := encodedSize(30)
				for tries := 0; ; tries++ {
					err := fakePython{Job: job, batchSize: 1 + random.IntN(12), maxBytes: 1 + random.IntN(most)}.runJob(t, p.out)
					if err == nil {
						break
					}
					if !errors.Is(err, errIncomplete) || tries == 500 {
						t.Fatalf("run %d: %v", tries, err)
					}
					if upload.IsURL(p.out) { // with object storage, an attempt makes progress only by completing a shard
						most += 100
					} else if random.IntN(5) == 0 {
						corruptSavedRows(t, p.out, random)
					}
				}
				if !slices.Equal(p.verifyAndReadShards(t), whole.verifyAndReadShards(t)) {
					t.Errorf("with %d rows in a shard, the shards differ from those of one run", rows)
				}
				if !upload.IsURL(p.out) && !maps.Equal(p.files(), whole.files()) {
					t.Errorf("with %d rows in a shard, the files differ from those of one run", rows)
				}
			}
		}
	})
}

// probeRecorder is a fake output.Attempt that records the Probe field of every progress record passed to Save.
type probeRecorder struct {
	output.Attempt
	probes []string
}

func (w *probeRecorder) Save(text json.RawMessage) error {
	var n progressRecord
	err := json.Unmarshal(text, &n)
	w.probes = append(w.probes, string(n.Probe))
	return err
}

// A resumed job saves its first probe (a fingerprint of the transform's output) immediately. Otherwise, after a
// crash, the new rows would be attributed to the code that originally started the job.
func TestResumedJobSavesFirstProbeImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &probeRecorder{}
		p := &part{committer: tableCommitter{Attempt: w}, total: totals{Rows: 5}, saves: saveTimer{began: time.Now()}}
		err := errors.Join(p.setProbe([]byte("1")), p.setProbe([]byte("2")))
		if err != nil || !slices.Equal(w.probes, []string{"1"}) {
			t.Errorf("saved probes %q with error %v, want only the first probe", w.probes, err)
		}
	})
}

// Six writers that each write one part of a job concurrently produce the complete dataset, even though parts 2 and 3
// are empty and the column becomes variable-length in part 4.
func TestPartsCanBeWrittenConcurrently(t *testing.T) {
	forEachDestination(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		for range 3 {
			p := newPlace(t)
			var group sync.WaitGroup
			for part := range 6 {
				group.Go(func() {
					if err := (fakePython{Job: Job{Part: part, Parts: 6}}).runJob(t, p.out); err != nil {
						t.Errorf("part %d: %v", part, err)
					}
				})
			}
			group.Wait()
			p.verifyAndReadShards(t)
		}
	})
}

// attemptWithDone replaces the Done method of an attempt.
type attemptWithDone struct {
	output.Attempt
	done func(note json.RawMessage) error
}

func (a attemptWithDone) Done(note json.RawMessage) error { return a.done(note) }

// writeFirstOfTwoParts writes part 0 of a job. Once the part is recorded as done, it calls afterRecord with the part's
// directory, and takes the result for the error of that record.
func writeFirstOfTwoParts(t *testing.T, out string, afterRecord func(a output.Attempt, dir string) error) (p *part, complete bool, err error) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows neither syncs a directory, nor removes one that is locked")
	}
	python := &fakePython{Job: Job{Parts: 2}, batchSize: 7}
	p = &part{Job: python.Job, pythonConn: newPythonConn(&python.input, python), out: out}
	write := func(a output.Attempt, recorded output.Part) error {
		done := func(note json.RawMessage) error {
			if err := a.Done(note); err != nil {
				t.Fatal(err)
			}
			return afterRecord(a, recorded.Name)
		}
		return p.write(t.Context(), attemptWithDone{a, done}, recorded)
	}
	complete, err = p.run(t.Context(), output.Writer{Write: write}, true)
	return p, complete, err
}

// Another process may join the output and remove the work directory while a part records that it is done. If the record
// was written, the output has the part's rows. Otherwise they came from another attempt, and Python must verify them.
func TestOutputIsJoinedWhilePartRecordsThatItIsDone(t *testing.T) {
	for _, isRecordWritten := range []bool{true, false} {
		destination := newLocalDestination(t)
		p, complete, err := writeFirstOfTwoParts(t, destination.out, func(a output.Attempt, dir string) error {
			fakePython{Job: Job{Part: 1, Parts: 2}}.mustRunJob(t, destination.out)
			if isRecordWritten {
				return atomicdir.SyncDir(dir)
			}
			return a.Save(nil) // fails to create the record
		})
		if !complete || err != nil {
			t.Fatalf("record written %t: complete is %t and the error is %v", isRecordWritten, complete, err)
		}
		if p.isIncomplete == isRecordWritten {
			t.Errorf("record written %t: isIncomplete is %t", isRecordWritten, p.isIncomplete)
		}
		destination.verifyAndReadShards(t)
	}
}

// If the work directory is removed although this job's output was not joined, the part's rows are lost.
func TestWriteFailsIfWorkDirectoryIsRemovedWithoutItsOutput(t *testing.T) {
	for _, hasOtherOutput := range []bool{false, true} {
		destination := newLocalDestination(t)
		_, complete, err := writeFirstOfTwoParts(t, destination.out, func(_ output.Attempt, dir string) error {
			if err := os.RemoveAll(filepath.Dir(dir)); err != nil {
				t.Fatal(err)
			}
			if hasOtherOutput {
				fakePython{Job: Job{Parts: 1, Fingerprint: fingerprintWithSeed("other")}}.mustRunJob(t, destination.out)
			}
			return atomicdir.SyncDir(dir)
		})
		if complete || err == nil {
			t.Errorf("output of another job %t: complete is %t and the error is %v", hasOtherOutput, complete, err)
		}
	}
}

func TestNonResumableWriteIsAtomicAndNeverOverwrites(t *testing.T) {
	forEachDestination(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		p, job := newPlace(t), Job{Parts: 1, isTemporary: true, rowsPerShard: 10}
		if err := (fakePython{Job: job, maxBytes: 1000}).runJob(t, p.out); !errors.Is(err, errIncomplete) {
			t.Fatal(err)
		}
		p.checkEmpty(t)
		fakePython{Job: job}.mustRunJob(t, p.out)
		if got := len(p.verifyAndReadShards(t)); got != 5 {
			t.Errorf("got %d shards, want 5", got)
		}
		before := p.files()
		for _, err := range []error{fakePython{Job: job}.runJob(t, p.out), fakePython{Job: Job{Parts: 1}}.runJob(t, p.out), Check(t.Context(), nil, p.out, true)} {
			if !errors.Is(err, fs.ErrExist) {
				t.Errorf("got %v for a finished output", err)
			}
		}
		after := p.files()
		maps.DeleteFunc(after, func(name, _ string) bool { return strings.Contains(name, ".out.writing") })
		if !maps.Equal(after, before) {
			t.Error("the output has changed")
		}
	})
}

func TestMismatchedJobIsRejectedWithoutLeakingSecrets(t *testing.T) {
	forEachDestination(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		p := newPlace(t)
		const secret = "https://user:password@host/a.csv?sig=signature"
		for part := range 2 {
			fakePython{Job: Job{Part: part, Parts: 2, Fingerprint: fingerprintWithSeed(secret)}}.mustRunJob(t, p.out)
			checkInputError(t, fakePython{Job: Job{Part: 1, Parts: 2, Fingerprint: fingerprintWithSeed("2")}}.runJob(t, p.out), "seed changed from https://host/a.csv to 2")
			checkInputError(t, fakePython{Job: Job{Part: 1, Parts: 3, Fingerprint: fingerprintWithSeed(secret)}}.runJob(t, p.out), "parts changed from 2 to 3")
			for name, content := range p.files() {
				if strings.Contains(content, "password") || strings.Contains(content, "signature") {
					t.Errorf("%s has a secret", name)
				}
			}
		}
		p.verifyAndReadShards(t)
	})
}

func TestJobWithoutRowsFailsAndLeavesNoFiles(t *testing.T) {
	forEachDestination(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		p := newPlace(t)
		none := func(first, end int) rowBatch { return makeRowBatch(30, 31) }
		fakePython{Job: Job{Parts: 2}, makeBatch: none}.mustRunJob(t, p.out)
		checkInputError(t, fakePython{Job: Job{Part: 1, Parts: 2}, makeBatch: none}.runJob(t, p.out), "nothing to write")
		p.checkEmpty(t)
	})
}

func TestDriverCanBeginDiscardAndFinishJob(t *testing.T) {
	forEachDestination(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		p, ctx := newPlace(t), t.Context()
		begin := func(j Job) error {
			return Begin(ctx, nil, p.out, jsonLineReader(j), io.Discard)
		}
		part := func(j Job, i int) fakePython {
			j.Part, j.Driven, j.Resume, j.rowsPerShard = i, true, true, 5
			return fakePython{Job: j}
		}
		old, job := Job{Parts: 2, Fingerprint: fingerprintWithSeed("1")}, Job{Parts: 3, Fingerprint: fingerprintWithSeed("2")}
		if err := part(old, 0).runJob(t, p.out); err == nil {
			t.Error("a part has run without its driver")
		}
		if err := Check(ctx, nil, p.out, false); err != nil || p.readJobSummary(t).Parts != 0 {
			t.Fatalf("before Begin: Check = %v with summary %+v, want nil and no parts", err, p.readJobSummary(t))
		}
		p.checkEmpty(t)

		for _, discard := range []bool{true, false} {
			if err := begin(old); err != nil {
				t.Fatal(err)
			}
			if o := p.readJobSummary(t); o.Parts != 2 || o.Plan["seed"] != "1" || len(o.Progress) != 0 {
				t.Errorf("before any part: %+v", o)
			}
			part(old, 0).mustRunJob(t, p.out)
			if discard {
				if err := Discard(ctx, nil, p.out, jsonLineReader(nil), io.Discard); err != nil {
					t.Fatal(err)
				}
				p.checkEmpty(t)
			}
		}
		checkInputError(t, begin(Job{Parts: 2, Resume: true, Fingerprint: job.Fingerprint}), "seed changed from 1")
		if err := begin(job); err != nil {
			t.Fatal(err)
		}
		checkInputError(t, part(old, 1).runJob(t, p.out), "parts changed from 3")

		part(job, 0).mustRunJob(t, p.out)
		part(job, 1).mustRunJob(t, p.out)
		checkInputError(t, Join(ctx, nil, p.out, io.Discard), "some parts have not been written")
		part(job, 2).mustRunJob(t, p.out)
		job.Resume = true
		for _, finished := range []bool{false, true} {
			if err := begin(job); err != nil {
				t.Fatal(err)
			}
			o := p.readJobSummary(t)
			if o.Finished != finished || o.Progress[0].progress != (progress{22, 30, true}) || o.Progress[1].progress != (progress{0, 30, true}) {
				t.Errorf("finished is %v: %+v", finished, o)
			}
			if err := errors.Join(Join(ctx, nil, p.out, io.Discard), Discard(ctx, nil, p.out, jsonLineReader(nil), io.Discard)); err != nil {
				t.Fatal(err)
			}
			part(job, 0).mustRunJob(t, p.out)
			p.verifyAndReadShards(t)
		}
		if err := Check(ctx, nil, p.out, false); !errors.Is(err, fs.ErrExist) {
			t.Errorf("got %v for a finished output", err)
		}
	})
}

func TestSlowSavesAreSpacedOut(t *testing.T) {
	quick := saveTimer{began: time.Now().Add(-time.Hour), cost: time.Minute}
	slow := saveTimer{began: quick.began, cost: 30 * time.Minute}
	if !quick.isDue(time.Second) || slow.isDue(time.Second) || quick.isDue(2*time.Hour) {
		t.Error("a save must wait for both its interval and ten times the duration of the last one")
	}
}
