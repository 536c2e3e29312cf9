package engine_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

var errDamagedRow = errors.New("damaged row")

// rowsWithDamage is a dataset of the numbers 0 to 10. Reading any of the rows listed in the slice returns a
// SampleError.
type rowsWithDamage []int

func (rowsWithDamage) Len() int { return 11 }

func (d rowsWithDamage) check(samples []int) error {
	for _, sample := range samples {
		if slices.Contains(d, sample) {
			return &batch.SampleError{Sample: sample, Err: errDamagedRow}
		}
	}
	return nil
}

func (d rowsWithDamage) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	if err := d.check(step.Samples); err != nil {
		return nil, err
	}
	values := make([]int64, len(step.Samples))
	for i, sample := range step.Samples {
		values[i] = int64(sample)
	}
	return batch.From(step, batch.Values("id", values))
}

// describeBatches reads epoch 0 from step skip, and formats each batch as "[IDs] padding [dropped samples]". It
// checks that the error of each dropped sample satisfies isCause.
func describeBatches(t *testing.T, p *engine.Pipeline, skip int, isCause func(error) bool) (steps []string) {
	t.Helper()
	for b, err := range p.Epoch(t.Context(), 0, skip) {
		if err != nil {
			t.Fatal(err)
		}
		var dropped []int
		for _, bad := range b.Dropped {
			if !isCause(bad.Err) {
				t.Errorf("sample %d was dropped with the unexpected error %v", bad.Sample, bad.Err)
			}
			dropped = append(dropped, bad.Sample)
		}
		steps = append(steps, fmt.Sprint(batch.Append([]int{}, b.Column("id")), b.Padded, dropped))
	}
	return steps
}

// writeIDShards writes the IDs 0 to 10 into shards of 4 rows, and returns the directory.
func writeIDShards(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "shards")
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 4})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Write(batch.Values("id", []int64{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10})), w.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestDropBad(t *testing.T) {
	damage := rowsWithDamage{1, 4, 5, 6, 7}
	isCause := func(err error) bool { return errors.Is(err, errDamagedRow) }
	files := engine.Files(writeIDShards(t), storage.Options{})
	failing := func(data engine.Dataset) func(engine.Config) (*engine.Pipeline, error) {
		return func(cfg engine.Config) (*engine.Pipeline, error) {
			cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) { return b, damage.check(b.Samples) }
			return data.Open(t.Context(), cfg)
		}
	}
	for name, open := range map[string]func(engine.Config) (*engine.Pipeline, error){
		"New": func(cfg engine.Config) (*engine.Pipeline, error) { return engine.New(damage, cfg) },
		"Own": func(cfg engine.Config) (*engine.Pipeline, error) {
			return engine.Own("rows", damage).Open(t.Context(), cfg)
		},
		"Files":  failing(files),
		"Concat": failing(engine.Concat(files.Select([]int{0, 1, 2}), engine.Files(writeIDShards(t), storage.Options{}).Select([]int{3, 4, 5, 6, 7, 8, 9, 10}))),
	} {
		t.Run(name, func(t *testing.T) {
			want := []string{"[0 2 3] 0 [1]", "[] 0 [4 5 6 7]", "[8 9 10] 0 []"}
			p, err := open(engine.Config{BatchSize: 4, Order: "sequential", DropBad: true, Origins: true, Options: storage.Options{SkipBad: 5}})
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			for skip := range want { // later iterations already know the bad rows, but must still report them
				if got := describeBatches(t, p, skip, isCause); !slices.Equal(got, want[skip:]) {
					t.Errorf("from step %d: got %q, want %q", skip, got, want[skip:])
				}
			}
		})
	}
}

func TestDropBadDoesNotReportPaddingRows(t *testing.T) {
	cfg := engine.Config{BatchSize: 6, Rank: 1, World: 2, Order: "sequential", DropBad: true, Options: storage.Options{SkipBad: 5}}
	p, err := engine.New(rowsWithDamage{0, 3}, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	b, err := p.Read(t.Context(), batch.Step{Samples: []int{2, 3, 0, 1}, Padded: 2})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got, want := fmt.Sprint(b.Samples, b.Padded, b.Dropped), "[2 1] 1 [sample 3: damaged row]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDropBadDropsRowsOfMissingShard(t *testing.T) {
	dir := writeIDShards(t)
	files, _ := filepath.Glob(filepath.Join(dir, "*.arrow"))
	if err := os.Remove(files[1]); err != nil {
		t.Fatal(err)
	}
	p, err := engine.Open(t.Context(), dir, engine.Config{BatchSize: 3, Order: "sequential", DropBad: true, Options: storage.Options{SkipBad: 4}})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	isLost := func(err error) bool { return errors.As(err, new(*storage.LostError)) }
	want := []string{"[0 1 2] 0 []", "[3] 0 [4 5]", "[8] 0 [6 7]", "[9 10] 0 []"}
	if got := describeBatches(t, p, 0, isLost); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDropBadErrors(t *testing.T) {
	text := filepath.Join(t.TempDir(), "rows.jsonl")
	if err := os.WriteFile(text, []byte("{\"id\":1}\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		data    engine.Dataset
		skipBad int
		want    string
	}{
		{engine.Own("rows", rowsWithDamage{}), 0, "Options.SkipBad is 0"},
		{engine.Own("rows", rowsWithDamage{8, 9}), 1, "too many bad samples (the limit is 1)"},
		{engine.Stream(text, engine.Streaming{Length: 1}), 1, "not supported with a Stream"},
	} {
		p, err := c.data.Open(t.Context(), engine.Config{BatchSize: 11, DropBad: true, Options: storage.Options{SkipBad: c.skipBad}})
		if err == nil {
			for _, err = range p.Epoch(t.Context(), 0, 0) {
			}
			p.Close()
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("the error is %v, want %q", err, c.want)
		}
	}
}

// If DropBad drops every sample, the empty batch still contains all columns. This applies to each column type, with
// or without padding and concatenation.
func TestDropBadEmptyBatchHasColumns(t *testing.T) {
	text := filepath.Join(t.TempDir(), "rows.jsonl")
	rows := `{"id":0,"name":"a","tokens":[1],"score":null}` + "\n" + `{"id":1,"name":"bc","tokens":[2,3],"score":1.5}` + "\n"
	if err := os.WriteFile(text, []byte(rows), 0o666); err != nil {
		t.Fatal(err)
	}
	files := func() engine.Dataset { return engine.Files(text, storage.Options{}) }
	allBad := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		if len(b.Samples) > 0 {
			return nil, &batch.SampleError{Sample: b.Samples[0], Err: errDamagedRow}
		}
		return b, nil
	}
	for name, data := range map[string]engine.Dataset{"Files": files(), "Concat": engine.Concat(files(), files())} {
		for _, pad := range []map[string]float64{nil, {"tokens": 0}} {
			options := storage.Options{SkipBad: 4, Nulls: true, Pad: pad}
			p, err := data.Open(t.Context(), engine.Config{BatchSize: 2, DropBad: true, Transform: allBad, Options: options})
			if err != nil {
				t.Fatal(err)
			}
			b, err := p.Read(t.Context(), batch.Step{Samples: []int{1, 0}})
			if err != nil {
				t.Fatalf("%s with the padding %v: %v", name, pad, err)
			}
			if got := fmt.Sprint(b.Rows(), len(b.Layout.Fields()), len(b.Dropped)); got != "0 4 2" {
				t.Errorf("%s with the padding %v: rows, columns and dropped samples are %s, want 0 4 2", name, pad, got)
			}
			b.Release()
			p.Close()
		}
	}
}
