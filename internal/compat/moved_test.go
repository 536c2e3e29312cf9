package compat_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Release 71d2427d ordered the columns differently if the first row of a JSON file contained nulls. Streaming such a
// file must still produce the same cursors as that release, including their hashes, apart from the
// fingerprint of the files, which it did not store.
func TestCursorsAreUnaffectedByNewColumnOrder(t *testing.T) {
	want, err := os.ReadFile(filepath.Join("testdata", "71d2427d", "moved-columns.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	numbers := `{"a":null,"m":{"p":null,"q":2},"v":[1,2],"y":3}` + "\n"
	lists := `{"weights":null,"input_ids":[],"mask":[]}` + "\n"
	for i := range 20 {
		numbers += fmt.Sprintf(`{"a":%d,"m":{"p":%d,"q":2},"v":[4,5],"y":6}`+"\n", 1000+i, 70*i)
		lists += fmt.Sprintf(`{"weights":[%d,3],"input_ids":[7,%[1]d],"mask":[0,1]}`+"\n", i)
	}
	for name, text := range map[string]string{"numbers.jsonl": numbers, "lists.jsonl": lists} {
		if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	passOn := func(_ context.Context, rows engine.Rows) (columns []batch.Column, _ error) {
		for _, f := range rows.Layout.Fields() {
			columns = append(columns, rows.Column(f.Name))
		}
		return columns, nil
	}
	with := func(opts storage.Options) engine.Dataset {
		return engine.Stream("numbers.jsonl", engine.Streaming{Options: opts})
	}
	others := map[string][]string{"x": nil}
	var got strings.Builder
	for _, data := range []engine.Dataset{
		with(storage.Options{}),
		with(storage.Options{Columns: []string{"y", "m", "a"}}),
		with(storage.Options{Columns: []string{"m.p", "m.q"}}),
		with(storage.Options{Columns: []string{"x", "v"}, Matrices: others}),
		with(storage.Options{Columns: []string{"v"}, Matrices: others, Whole: true}),
		with(storage.Options{Matrices: map[string][]string{"x": {"a", "y"}}}),
		engine.Stream("numbers.jsonl", engine.Streaming{Transform: passOn}),
		engine.Stream("lists.jsonl", engine.Streaming{}).Pack(engine.Packing{Length: 4}),
	} {
		p, err := data.Open(t.Context(), engine.Config{BatchSize: 2, Options: storage.Options{Fill: map[string]float64{"*": 0}, Warn: func(string) {}}})
		if err != nil {
			t.Fatal(err)
		}
		for b, err := range p.Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			cursor := p.Cursor(b.Step)
			if _, cursor.Order, err = fingerprint.Cut(cursor.Order); err != nil {
				t.Fatal(err)
			}
			if err := json.NewEncoder(&got).Encode(cursor); err != nil {
				t.Fatal(err)
			}
			break
		}
		p.Close()
	}
	if got.String() != string(want) {
		t.Errorf("got cursors:\n%s\nwant:\n%s", &got, want)
	}
}
