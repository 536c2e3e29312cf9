package writing

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

const sourceRows = 90

// tokens returns the row that a row of the source gives, or nil.
func tokens(row int) []int32 {
	switch {
	case row%4 == 1 || 30 <= row && row < 60:
		return nil
	case row < 70:
		return []int32{int32(row), 0}
	}
	return slices.Repeat([]int32{int32(row)}, 1+row%3)
}

func blockOf(first, end int) (b block) {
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

// python answers a status with the rest of a part, in blocks of some rows, and dies after some bytes.
type python struct {
	Job
	rows, bytes int
	input       bytes.Buffer
}

func (p *python) Write(line []byte) (int, error) {
	var s status
	err := json.Unmarshal(line, &s)
	input, end := []byte("{}\n"), (p.Part+1)*sourceRows/p.Parts
	for row := p.Part*sourceRows/p.Parts + s.Used; row < end && err == nil; row += p.rows {
		input, err = blockOf(row, min(row+p.rows, end)).appendTo(input)
	}
	p.input.Write(append(input, "{}\n"...))
	return len(line), err
}

func (p python) run(t *testing.T, out string) error {
	line, err := json.Marshal(map[string]Job{"job": p.Job})
	if err != nil {
		return err
	}
	input := io.MultiReader(bytes.NewReader(append(line, '\n')), io.LimitReader(&p.input, int64(p.bytes)))
	return Write(t.Context(), out, p.rowsPerShard, input, &p)
}

// checked compares the rows in a directory with the source, and returns its files.
func checked(t *testing.T, dir string) map[string]string {
	table, err := shards.Open(dir, shards.Options{Checksums: true})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	var step batch.Step
	for row := range table.Len() {
		step.Samples = append(step.Samples, row)
	}
	b, err := table.Read(t.Context(), step)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got, want := b.Column("x"), blockOf(0, sourceRows).Data[0]; !bytes.Equal(got.Data, want.Data) || !slices.Equal(got.Offsets, want.Offsets) {
		t.Fatalf("got %v, want %v", got, want)
	}
	if left, _ := os.ReadDir(filepath.Dir(dir)); len(left) != 1 {
		t.Errorf("%v are left", left)
	}
	files := map[string]string{}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		data, _ := os.ReadFile(filepath.Join(dir, e.Name()))
		files[e.Name()] = string(data)
	}
	return files
}

// Runs end anywhere and logs get damaged, and yet the files are those of one run.
func TestResume(t *testing.T) {
	defer func(n int) { shardBytes = n }(shardBytes)
	shardBytes = 100
	random := rand.New(rand.NewPCG(1, 2))
	for _, rows := range []int{0, 11, 100} {
		job := Job{Parts: 1, Resume: true, rowsPerShard: rows}
		whole := filepath.Join(t.TempDir(), "out")
		if err := (python{Job: job, rows: sourceRows, bytes: 1e6}).run(t, whole); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			parent := t.TempDir()
			out := filepath.Join(parent, "out")
			for tries := 0; !exists(out); tries++ {
				err := python{Job: job, rows: 1 + random.IntN(12), bytes: random.IntN(500)}.run(t, out)
				if err != nil && !strings.Contains(err.Error(), "input is incomplete") || tries == 500 {
					t.Fatalf("run %d: %v", tries, err)
				}
				if logs, _ := filepath.Glob(filepath.Join(parent, "*/0/*", logName)); logs != nil && random.IntN(5) == 0 {
					if data, _ := os.ReadFile(logs[0]); len(data) > 0 {
						data[random.IntN(len(data))] ^= 4
						if err := os.WriteFile(logs[0], data, 0o666); err != nil {
							t.Fatal(err)
						}
					}
				}
			}
			if !maps.Equal(checked(t, out), checked(t, whole)) {
				t.Errorf("with %d rows in a shard, the files differ from those of one run", rows)
			}
		}
	}
}

func TestPartsAtOnce(t *testing.T) {
	for range 3 {
		out := filepath.Join(t.TempDir(), "out")
		var group sync.WaitGroup
		for part := range 6 {
			group.Go(func() {
				if err := (python{Job: Job{Part: part, Parts: 6}, rows: 7, bytes: 1e6}).run(t, out); err != nil {
					t.Errorf("part %d: %v", part, err)
				}
			})
		}
		group.Wait()
		checked(t, out)
	}
}
