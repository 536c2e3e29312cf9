package typed_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// leafValues lists sample values in tagged JSON. The values in each group can be widened to a common type.
var leafValues = [][]string{
	{`1`, `-7`, `2.5`, `9007199254740993`, `18446744073709551615`, `123456789012345678901234567890`},
	{`true`, `false`},
	{`""`, `"é\n"`},
	{`{"$$bytes":["YWI="]}`, `{"$$bytes":[""]}`},
	{`{"$$decimal":["150e-2"]}`, `{"$$decimal":["25e-1"]}`, `{"$$decimal":["1e90"]}`},
	{`{"$$timestamp":[5,1000,""]}`, `{"$$timestamp":[7,1000,"UTC"]}`, `{"$$timestamp":[7,1000,"Europe/Rome"]}`},
	{`{"$$duration":[5,1000]}`},
	{`{"$$date":[19000,86400000000000]}`},
	{`{"$$tuple":[1,"a"]}`, `{"$$dict":[1,"a"]}`},
}

// newValueGenerator picks a random structure, nested at most depth levels, and returns a generator of JSON values
// with that structure. A few generated values are null or have a different structure.
func newValueGenerator(r *rand.Rand, depth int) func() string {
	var usual func() string
	switch kind := r.IntN(4); {
	case depth > 0 && kind == 0:
		item := newValueGenerator(r, depth-1)
		usual = func() string {
			items := make([]string, r.IntN(3))
			for i := range items {
				items[i] = item()
			}
			return "[" + strings.Join(items, ",") + "]"
		}
	case depth > 0 && kind == 1:
		usual = newObjectGenerator(r, depth-1)
	default:
		group := leafValues[r.IntN(len(leafValues))]
		some := 1 + r.IntN(len(group))
		usual = func() string { return group[r.IntN(some)] }
	}
	return func() string {
		switch r.IntN(40) {
		case 0, 1, 2:
			return "null"
		case 3:
			return newValueGenerator(r, depth)()
		}
		return usual()
	}
}

// newObjectGenerator returns a generator of random JSON objects with three keys. Occasionally, keys are omitted or
// shuffled.
func newObjectGenerator(r *rand.Rand, depth int) func() string {
	shapes := []func() string{newValueGenerator(r, depth), newValueGenerator(r, depth), newValueGenerator(r, depth)}
	return func() string {
		var fields []string
		for i, shape := range shapes {
			if r.IntN(20) > 0 {
				fields = append(fields, fmt.Sprintf(`"k%d":%s`, i, shape()))
			}
		}
		if r.IntN(30) == 0 {
			r.Shuffle(len(fields), func(i, j int) { fields[i], fields[j] = fields[j], fields[i] })
		}
		return "{" + strings.Join(fields, ",") + "}"
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// parseRows converts tagged JSON values to rows with a single column, x. It marks the values as coming from Python.
func parseRows(texts []string) typed.Rows {
	piece := typed.Values(len(texts), func(to *value.Buffer, row int) { to.ParseTagged([]byte(texts[row]), nil) })
	piece.Origin.Facts = coltype.FromPython
	return typed.Rows{Len: len(texts), Columns: []typed.Column{{Name: "x", Pieces: []typed.Piece{piece}}}}
}

// writeTable writes JSON values to a new table, and returns its directory. Before each block, it calls next for the
// number of rows. If isKilled is true, it saves a checkpoint after the block, simulates a crash, and restores the
// checkpoint.
func writeTable(t *testing.T, texts []string, next func() (rows int, isKilled bool)) string {
	dir := filepath.Join(t.TempDir(), "table")
	var keys []coltype.Type
	var w *typed.Writer
	for len(texts) > 0 {
		n, isKilled := next()
		rows := parseRows(texts[:min(n, len(texts))])
		texts = texts[rows.Len:]
		types, err := rows.Types(0, rows.Len)
		must(t, err)
		keys, err = coltype.WidenKeys(keys, types)
		must(t, err)
		cfg := typed.Config{Keys: coltype.Fields(keys, true)}
		if w == nil {
			w, err = typed.Create(dir, cfg)
		} else {
			w, err = w.Widen(t.Context(), cfg.Keys)
		}
		must(t, err)
		must(t, w.Write(rows, 0, rows.Len))
		if !isKilled {
			continue
		}
		must(t, typed.Save(dir, w, []byte("1")))
		must(t, w.Write(rows, 0, rows.Len)) // written after the checkpoint, so Restore discards them
		must(t, w.Suspend())
		saved, err := typed.Restore(dir)
		must(t, err)
		w, err = typed.Create(dir, cfg)
		must(t, err)
		must(t, saved.CopyTo(t.Context(), w))
	}
	must(t, w.Close())
	return dir
}

// checkRows checks that the table in dir contains exactly the JSON values in texts.
func checkRows(t *testing.T, dir string, texts []string) {
	t.Helper()
	table, err := storage.Open(dir, storage.Options{Whole: true, Nulls: true, Cache: t.TempDir()})
	must(t, err)
	defer table.Close()
	step := batch.Step{Samples: make([]int, len(texts))}
	for i := range step.Samples {
		step.Samples[i] = i
	}
	b, err := table.Read(t.Context(), step)
	must(t, err)
	defer b.Release()
	if table.Len() != len(texts) {
		t.Fatalf("got %d rows, want %d", table.Len(), len(texts))
	}
	given := parseRows(texts).Columns[0]
	for row := range texts {
		got, err := value.AppendTagged(nil, b.Column("x").Row(row).Data, nil)
		must(t, err)
		want, err := value.AppendTagged(nil, given.Value(row, new(value.Buffer)), nil)
		must(t, err)
		if !bytes.Equal(got, want) {
			t.Fatalf("row %d is %s, want %s", row, got, want)
		}
	}
}

// Random JSON objects must be read back unchanged, even if column types are widened or the writer is interrupted and
// restored along the way.
func TestRandomObjectsRoundTrip(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 1))
			draw := newObjectGenerator(r, 2)
			texts := make([]string, 1+r.IntN(30))
			for i := range texts {
				texts[i] = draw()
			}
			checkRows(t, writeTable(t, texts, func() (int, bool) { return len(texts), false }), texts)
			checkRows(t, writeTable(t, texts, func() (int, bool) { return 1 + r.IntN(6), r.IntN(4) == 0 }), texts)
		})
	}
}

func TestCorruptCheckpointIsNotRestored(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "table")
	rows := parseRows([]string{`{"a":"first"}`})
	keys, err := rows.Types(0, 1)
	must(t, err)
	w, err := typed.Create(dir, typed.Config{Keys: coltype.Fields(keys, true)})
	must(t, err)
	must(t, w.Write(rows, 0, 1))
	must(t, typed.Save(dir, w, []byte(`{"rows":1}`)))
	must(t, w.Suspend())
	name := filepath.Join(filepath.Dir(dir), "saved")
	whole, err := os.ReadFile(name)
	must(t, err)
	for old, damaged := range map[string]string{"first": "firsu", `"rows":1`: `"rows":3`} {
		if !bytes.Contains(whole, []byte(old)) {
			t.Fatalf("the file lacks %s", old)
		}
		must(t, os.WriteFile(name, bytes.Replace(whole, []byte(old), []byte(damaged), 1), 0o666))
		if saved, err := typed.Restore(dir); saved != nil || err != nil {
			t.Errorf("with %s, restored: %v, error: %v; want no checkpoint and no error", damaged, saved != nil, err)
		}
	}
}

// FuzzObjectsComeBack checks that any two JSON values are read back unchanged when the writer is interrupted and
// restored after each row.
func FuzzObjectsComeBack(f *testing.F) {
	f.Add(`{"a":1}`, `{"a":2.5,"b":"x"}`)
	f.Add(`[[1],[]]`, `[null,{"b":{}}]`)
	f.Fuzz(func(t *testing.T, first, second string) {
		var texts []string
		for _, text := range []string{first, second} {
			if new(value.Buffer).Parse([]byte(text)) != nil || strings.Contains(text, "$") || strings.Contains(text, `\u`) {
				t.Skip("the input is not plain JSON")
			}
			texts = append(texts, `{"k":`+text+`}`)
		}
		checkRows(t, writeTable(t, texts, func() (int, bool) { return 1, true }), texts)
	})
}

func TestCorruptShardIsNotRestored(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "table")
	rows := parseRows([]string{`"` + strings.Repeat("a", 1<<20) + `"`})
	keys, err := rows.Types(0, 1)
	must(t, err)
	w, err := typed.Create(dir, typed.Config{Keys: coltype.Fields(keys, true)})
	must(t, err)
	for range 40 { // enough rows to flush a record batch to the shard
		must(t, w.Write(rows, 0, 1))
	}
	must(t, typed.Save(dir, w, []byte("1")))
	must(t, w.Suspend())
	if saved, err := typed.Restore(dir); saved == nil || saved.FileRows == 0 {
		t.Fatalf("the intact shard has no saved rows: %v", err)
	}
	name := filepath.Join(filepath.Dir(dir), "kept.arrow")
	content, err := os.ReadFile(name)
	must(t, err)
	content[1<<19] ^= 1
	must(t, os.WriteFile(name, content, 0o666))
	if saved, err := typed.Restore(dir); saved != nil || err != nil {
		t.Errorf("restored: %v, error: %v; want no checkpoint and no error", saved != nil, err)
	}
}
