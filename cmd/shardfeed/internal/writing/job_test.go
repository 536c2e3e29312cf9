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
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/output"
	"github.com/shardfeed/shardfeed/shards/upload"
)

const inputRows = 90

// tokensForRow returns the tokens that the simulated transform produces for an input row, or nil if it drops the row.
func tokens(row int) []int32 {
	switch {
	case row%4 == 1 || 30 <= row && row < 60:
		return nil
	case row < 70:
		return []int32{int32(row), 0}
	}
	return slices.Repeat([]int32{int32(row)}, 1+row%3)
}

func blockOf(first, end int) (b rowBatch) {
	var rows [][]int32
	for row := first; row < end; row++ {
		if tokens(row) == nil {
			b.Dropped = append(b.Dropped, row-first)
		} else {
			rows = append(rows, tokens(row))
		}
	}
	if b.Rows = len(rows); b.Rows > 0 {
		c := batch.Ragged("x", rows)
		if end <= 70 {
			c = batch.Values("x", slices.Concat(rows...), 2)
		}
		b.Columns, b.Data = []column{{Field: c.Field}}, []batch.Column{c}
	}
	return b
}

// appendBlock encodes b in the block format that Python sends for tuple rows, and appends the result to out.
func appendBlock(out []byte, b rowBatch) ([]byte, error) {
	h := header{sourceRows: b.sourceRows, Tuples: true}
	var data []byte
	for i, c := range b.Data {
		piece := pieceHeader{Kind: "number", Type: c.Type, Shape: c.Shape, Rows: c.Rows, Array: true}
		h.Columns = append(h.Columns, columnHeader{Name: b.Columns[i].Name, Pieces: []pieceHeader{piece}})
		data = slices.Concat(data, batch.Values("", c.Offsets).Data, c.Data)
	}
	text, err := json.Marshal(h)
	text = bytes.Replace(text, []byte(`"probe":null,`), nil, 1)
	return slices.Concat(out, text, []byte("\n"), data), err
}

// jobVersion is the job format version that the current subtest uses.
var jobVersion = currentVersion

// forEachJobVersion runs test as a subtest with the legacy job format, and again with the current one.
func inVersions(t *testing.T, test func(t *testing.T)) {
	jobVersion = legacyVersion
	t.Run("released", test)
	jobVersion = currentVersion
	t.Run("typed", test)
}

// encodedSize returns the number of bytes that fakePython sends for the given number of leading input rows.
func bytesOf(rows int) int {
	p := python{Job: Job{Parts: inputRows / rows, Version: jobVersion}, rows: 7}
	_ = p.send(0) // any error recurs when the test sends the same rows
	return p.input.Len()
}

// fakePython simulates the Python process that feeds Write. When it receives a status message, it sends the remaining
// rows of its part in batches of batchSize rows. To simulate a crash, its output ends after maxBytes bytes.
type python struct {
	Job
	rows, bytes int
	before      func(status) // if non-nil, called before each reply
	blockOf     func(first, end int) rowBatch
	input       bytes.Buffer
}

func (p *python) Write(line []byte) (int, error) {
	var s status
	err := json.Unmarshal(line, &s)
	if p.before != nil {
		p.before(s)
	}
	p.input.WriteString("{}\n")
	if !s.Done && err == nil {
		err = p.send(s.Used)
	}
	return len(line), err
}

func (p *python) send(used int) (err error) {
	if p.blockOf == nil {
		p.blockOf = blockOf
	}
	appendTo := appendBlock
	if p.isLegacy() {
		appendTo = func(out []byte, b rowBatch) ([]byte, error) { return b.appendTo(out) }
	}
	var input []byte
	end := (p.Part + 1) * inputRows / p.Parts
	for row := p.Part*inputRows/p.Parts + used; row < end && err == nil; row += p.rows {
		input, err = appendTo(input, p.blockOf(row, min(row+p.rows, end)))
	}
	p.input.Write(append(input, "{}\n"...))
	return err
}

func (p python) run(t *testing.T, out string) error {
	p.rows, p.bytes = cmp.Or(p.rows, 7), cmp.Or(p.bytes, 1e6)
	p.Version = jobVersion
	request := map[string]Job{"job": p.Job}
	if p.isTemporary {
		p.Version = currentVersion
		request = nil
		if err := p.send(0); err != nil {
			return err
		}
	}
	input := io.MultiReader(line(request), io.LimitReader(&p.input, int64(p.bytes)))
	return Write(t.Context(), out, p.rowsPerShard, input, &p, nil)
}

func (p python) mustRun(t *testing.T, out string) {
	t.Helper()
	if err := p.run(t, out); err != nil {
		t.Fatalf("part %d: %v", p.Part, err)
	}
}

func line(v any) io.Reader {
	text, _ := json.Marshal(v)
	return bytes.NewReader(append(text, '\n'))
}

// destination is an output location in an otherwise empty directory or bucket.
type destination struct {
	out   string
	files func() map[string]string // returns the contents of all files, keyed by path relative to out
}

func newFolder(t *testing.T) destination {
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

func newStore(t *testing.T) destination {
	p, _ := newBucket(t)
	return p
}

func newBucket(t *testing.T) (destination, *testserver.Bucket) {
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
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

// forEachDestination runs test against a local directory and a fake S3 bucket, with each job format version.
func inBoth(t *testing.T, test func(t *testing.T, newPlace func(*testing.T) destination)) {
	inVersions(t, func(t *testing.T) {
		t.Run("folder", func(t *testing.T) { test(t, newFolder) })
		t.Run("store", func(t *testing.T) { test(t, newStore) })
	})
}

// verifyAndReadShards checks that the output contains the expected rows and no leftover files. It returns the
// contents of the shard files, sorted by file name.
func (p destination) checked(t *testing.T) (contents []string) {
	t.Helper()
	table, err := shards.Open(p.out, shards.Options{Checksums: true})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	b, err := table.Read(t.Context(), stepForRange(0, table.Len()))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got, want := b.Column("x"), blockOf(0, inputRows).Data[0]; !bytes.Equal(got.Data, want.Data) || !slices.Equal(got.Offsets, want.Offsets) {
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

func (p destination) overviewOf(t *testing.T) (o jobSummary) {
	t.Helper()
	var answer bytes.Buffer
	if err := errors.Join(Watch(t.Context(), p.out, line(nil), &answer), json.Unmarshal(answer.Bytes(), &o)); err != nil {
		t.Fatal(err)
	}
	return o
}

func checkRefused(t *testing.T, err error, text string) {
	t.Helper()
	if _, refused := errors.AsType[InputError](err); !refused || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an InputError that contains %q", err, text)
	}
}

func planned(seed string) job.Fingerprint {
	return job.Fingerprint{Plan: map[string]string{"seed": seed}}
}

// corruptRowLog flips a random bit in one of the files in which an interrupted job saved its unfinished shard. It
// does nothing if there are no such files.
func damageLog(t *testing.T, out string, random *rand.Rand) {
	logs, _ := filepath.Glob(filepath.Join(filepath.Dir(out), "*/0/*", logName))
	if saved, _ := filepath.Glob(filepath.Join(filepath.Dir(out), "*/0/*/*/saved")); saved != nil {
		logs, _ = filepath.Glob(filepath.Join(filepath.Dir(saved[0]), "*"))
	}
	if logs == nil {
		return
	}
	name := logs[random.IntN(len(logs))]
	if data, _ := os.ReadFile(name); len(data) > 0 {
		data[random.IntN(len(data))] ^= 4
		if err := os.WriteFile(name, data, 0o666); err != nil {
			t.Fatal(err)
		}
	}
}

// A job that is repeatedly interrupted at random points and resumed writes the same shards as an uninterrupted job,
// even if its recovery logs are corrupted between attempts.
func TestResume(t *testing.T) {
	defer func(n int) { shardBytes = n }(shardBytes)
	shardBytes = 100
	inBoth(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		random := rand.New(rand.NewPCG(1, 2))
		for _, rows := range []int{0, 11, 100} {
			job := Job{Parts: 1, Resume: true, rowsPerShard: rows}
			whole := newFolder(t)
			python{Job: job, rows: inputRows}.mustRun(t, whole.out)
			for range 2 {
				p := newPlace(t)
				most := bytesOf(30)
				for tries := 0; ; tries++ {
					err := python{Job: job, rows: 1 + random.IntN(12), bytes: 1 + random.IntN(most)}.run(t, p.out)
					if err == nil {
						break
					}
					if !errors.Is(err, errIncomplete) || tries == 500 {
						t.Fatalf("run %d: %v", tries, err)
					}
					if upload.IsURL(p.out) { // with object storage, an attempt makes progress only by completing a shard
						most += 100
					} else if random.IntN(5) == 0 {
						damageLog(t, p.out, random)
					}
				}
				if !slices.Equal(p.checked(t), whole.checked(t)) {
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
type savedProbes struct {
	output.Attempt
	probes []string
}

func (w *savedProbes) Save(text json.RawMessage) error {
	var n progressRecord
	err := json.Unmarshal(text, &n)
	w.probes = append(w.probes, string(n.Probe))
	return err
}

// A resumed job saves its first probe (a fingerprint of the transform's output) immediately. Otherwise, after a
// crash, the new rows would be attributed to the code that originally started the job.
func TestFirstProbeOfAResumeIsSavedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &savedProbes{}
		p := &part{committer: tableCommitter{Attempt: w}, total: totals{Rows: 5}, savedAt: time.Now()}
		err := errors.Join(p.setProbe([]byte("1")), p.setProbe([]byte("2")))
		if err != nil || !slices.Equal(w.probes, []string{"1"}) {
			t.Errorf("saved probes %q with error %v, want only the first probe", w.probes, err)
		}
	})
}

// Six writers that each write one part of a job concurrently produce the complete dataset, even though parts 2 and 3
// are empty and the column becomes variable-length in part 4.
func TestPartsAtOnce(t *testing.T) {
	inBoth(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		for range 3 {
			p := newPlace(t)
			var group sync.WaitGroup
			for part := range 6 {
				group.Go(func() {
					if err := (python{Job: Job{Part: part, Parts: 6}}).run(t, p.out); err != nil {
						t.Errorf("part %d: %v", part, err)
					}
				})
			}
			group.Wait()
			p.checked(t)
		}
	})
}

func TestTemporary(t *testing.T) {
	inBoth(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		p, job := newPlace(t), Job{Parts: 1, isTemporary: true, rowsPerShard: 10}
		if err := (python{Job: job, bytes: 1000}).run(t, p.out); !errors.Is(err, errIncomplete) {
			t.Fatal(err)
		}
		p.checkEmpty(t)
		python{Job: job}.mustRun(t, p.out)
		if got := len(p.checked(t)); got != 5 {
			t.Errorf("got %d shards, want 5", got)
		}
		before := p.files()
		for _, err := range []error{python{Job: job}.run(t, p.out), python{Job: Job{Parts: 1}}.run(t, p.out), Check(t.Context(), p.out, true)} {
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

func TestAnotherJob(t *testing.T) {
	inBoth(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		p := newPlace(t)
		const secret = "https://user:password@host/a.csv?sig=signature"
		for part := range 2 {
			python{Job: Job{Part: part, Parts: 2, Fingerprint: planned(secret)}}.mustRun(t, p.out)
			checkRefused(t, python{Job: Job{Part: 1, Parts: 2, Fingerprint: planned("2")}}.run(t, p.out), "seed changed from https://host/a.csv to 2")
			checkRefused(t, python{Job: Job{Part: 1, Parts: 3, Fingerprint: planned(secret)}}.run(t, p.out), "parts changed from 2 to 3")
			for name, content := range p.files() {
				if strings.Contains(content, "password") || strings.Contains(content, "signature") {
					t.Errorf("%s has a secret", name)
				}
			}
		}
		p.checked(t)
	})
}

func TestNoRows(t *testing.T) {
	inBoth(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		p := newPlace(t)
		none := func(first, end int) rowBatch { return blockOf(30, 31) }
		python{Job: Job{Parts: 2}, blockOf: none}.mustRun(t, p.out)
		checkRefused(t, python{Job: Job{Part: 1, Parts: 2}, blockOf: none}.run(t, p.out), "nothing to write")
		p.checkEmpty(t)
	})
}

func TestDriver(t *testing.T) {
	inBoth(t, func(t *testing.T, newPlace func(*testing.T) destination) {
		p, ctx := newPlace(t), t.Context()
		begin := func(j Job) error {
			j.Version = jobVersion
			return Begin(ctx, p.out, line(j), io.Discard)
		}
		part := func(j Job, i int) python {
			j.Part, j.Driven, j.Resume, j.rowsPerShard = i, true, true, 5
			j.Classes = map[string][]string{"x": {"a", "b"}}
			return python{Job: j}
		}
		old, job := Job{Parts: 2, Fingerprint: planned("1")}, Job{Parts: 3, Fingerprint: planned("2")}
		if err := part(old, 0).run(t, p.out); err == nil {
			t.Error("a part has run without its driver")
		}
		if err := Check(ctx, p.out, false); err != nil || p.overviewOf(t).Parts != 0 {
			t.Fatalf("before Begin: Check = %v with summary %+v, want nil and no parts", err, p.overviewOf(t))
		}
		p.checkEmpty(t)

		for _, discard := range []bool{true, false} {
			if err := begin(old); err != nil {
				t.Fatal(err)
			}
			if o := p.overviewOf(t); o.Parts != 2 || o.Plan["seed"] != "1" || len(o.Progress) != 0 {
				t.Errorf("before any part: %+v", o)
			}
			part(old, 0).mustRun(t, p.out)
			if discard {
				if err := Discard(ctx, p.out, line(nil), io.Discard); err != nil {
					t.Fatal(err)
				}
				p.checkEmpty(t)
			}
		}
		checkRefused(t, begin(Job{Parts: 2, Resume: true, Fingerprint: job.Fingerprint}), "seed changed from 1")
		if err := begin(job); err != nil {
			t.Fatal(err)
		}
		checkRefused(t, part(old, 1).run(t, p.out), "parts changed from 3")

		part(job, 0).mustRun(t, p.out)
		part(job, 1).mustRun(t, p.out)
		checkRefused(t, Join(ctx, p.out, io.Discard), "some parts have not been written")
		part(job, 2).mustRun(t, p.out)
		job.Resume = true
		for _, finished := range []bool{false, true} {
			if err := begin(job); err != nil {
				t.Fatal(err)
			}
			o := p.overviewOf(t)
			if o.Finished != finished || o.Progress[0].progress != (progress{22, 30, true}) || o.Progress[1].progress != (progress{0, 30, true}) {
				t.Errorf("finished is %v: %+v", finished, o)
			}
			if err := errors.Join(Join(ctx, p.out, io.Discard), Discard(ctx, p.out, line(nil), io.Discard)); err != nil {
				t.Fatal(err)
			}
			part(job, 0).mustRun(t, p.out)
			p.checked(t)
		}
		if err := Check(ctx, p.out, false); !errors.Is(err, fs.ErrExist) {
			t.Errorf("got %v for a finished output", err)
		}

		table, err := shards.Open(p.out, shards.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer table.Close()
		if got := table.Columns()[0].Classes; jobVersion == legacyVersion && len(got) != 2 { // the first shard was rewritten
			t.Errorf("got classes %q, want 2 classes", got)
		}
	})
}
