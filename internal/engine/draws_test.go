package engine_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// writeNumberedDocuments writes a directory with the files 0.jsonl to 3.jsonl, which have 25 documents each. Document i
// repeats the token first+i.
func writeNumberedDocuments(t *testing.T, first int) string {
	dir := t.TempDir()
	for file := range 4 {
		var text strings.Builder
		for token := first + 25*file; token < first+25*file+25; token++ {
			fmt.Fprintf(&text, "{\"input_ids\": [%s%d]}\n", strings.Repeat(fmt.Sprint(token, ", "), 1+token%3), token)
		}
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(file, ".jsonl")), []byte(text.String()), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func indicesBelow(n int) (indices []int) {
	for i := range n {
		indices = append(indices, i)
	}
	return indices
}

func equalWeights(n int) []float64 { return slices.Repeat([]float64{1}, n) }

func mixTwo(a, b engine.Dataset, weightA, weightB float64, length int) engine.Dataset {
	return engine.Mix([]engine.Dataset{a, b}, []float64{weightA, weightB}, length)
}

// tokensOfEpochs returns the tokens of the given epochs without padding, up to the first error.
func tokensOfEpochs(t *testing.T, p *engine.Pipeline, first, skip, end int) (tokens []int, err error) {
	for b, batchErr := range p.Epochs(t.Context(), first, skip, end) {
		if err = batchErr; err == nil {
			tokens = batch.Append(tokens, b.Column("input_ids"))
		}
	}
	return slices.DeleteFunc(tokens, func(token int) bool { return token == 0 }), err
}

// distinctTokens returns the sorted tokens that the given number of shuffled epochs of d contain.
func distinctTokens(t *testing.T, d engine.Dataset, epochs int) []int {
	t.Helper()
	tokens, err := tokensOfEpochs(t, openDataset(t, d, engine.Config{BatchSize: 4}), 0, 0, epochs)
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(tokens)
	return slices.Compact(tokens)
}

func TestSplitRefusesRepeatedRows(t *testing.T) {
	dir := writeNumberedDocuments(t, 1)
	data, other := filesDataset(dir), filesDataset(writeNumberedDocuments(t, 201))
	packing := engine.Packing{Length: 16}
	table, err := storage.Open(dir, storage.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	repeated := map[string]engine.Dataset{
		"weighted":            data.Weighted(equalWeights(100), 0),
		"mix":                 mixTwo(data, other, 9, 1, 0),
		"select":              data.Select(slices.Concat(indicesBelow(100), indicesBelow(50))),
		"ascending select":    data.Select(slices.Sorted(slices.Values(slices.Repeat(indicesBelow(100), 2)))),
		"same path":           engine.Concat(data, filesDataset(dir)),
		"other spelling":      engine.Concat(data, filesDataset(dir+"/*.jsonl")),
		"one shared file":     engine.Concat(data, filesDataset(filepath.Join(dir, "2.jsonl"))),
		"custom data":         engine.Concat(engine.Own("a", table), engine.Own("b", table)),
		"pack after weighted": data.Weighted(equalWeights(100), 0).Pack(packing),
		"weighted after pack": mixTwo(data.Pack(packing), other.Pack(packing), 9, 1, 0),
		"pack after concat":   engine.Concat(data, data.Select(indicesBelow(50))).Pack(packing),
		"bucket after concat": engine.Concat(data, data).Bucket(16, ""),
		"selected whole draw": data.Weighted(equalWeights(100), 0).Select(indicesBelow(100)),
	}
	sides := map[string][2]engine.Dataset{}
	add := func(name string) func(a, b engine.Dataset) {
		return func(a, b engine.Dataset) { sides[name] = [2]engine.Dataset{a, b} }
	}
	for name, d := range repeated {
		add(name)(d.Split(0.7, 0, nil))
	}
	add("stratified")(repeated["weighted"].Split(0.7, 0, slices.Repeat([]int{0, 1}, 50)))
	add("by shard")(repeated["same path"].SplitShards(0.5, 0, []int{100, 100}))
	first, second := data.Pack(packing), data.Select(indicesBelow(50)).Pack(packing)
	sizes := []int{openDataset(t, first, engine.Config{}).Len(), openDataset(t, second, engine.Config{}).Len()}
	add("one packed source on each side")(engine.Concat(first, second).SplitShards(0.5, 0, sizes))
	for name, both := range sides {
		for _, side := range both {
			if _, err := side.Open(t.Context(), engine.Config{}); err == nil || !strings.Contains(err.Error(), "split first") {
				t.Errorf("%s: Open returned %v, want the advice to split first", name, err)
			}
		}
	}
}

func TestSplitSidesAreDisjoint(t *testing.T) {
	dir := writeNumberedDocuments(t, 1)
	data, other := filesDataset(dir), filesDataset(writeNumberedDocuments(t, 201))
	packing := engine.Packing{Length: 16}
	check := func(name string, rows int) func(train, test engine.Dataset) {
		return func(train, test engine.Dataset) {
			both := slices.Concat(distinctTokens(t, train, 30), distinctTokens(t, test, 2))
			slices.Sort(both)
			if total, distinct := len(both), len(slices.Compact(both)); total != rows || distinct != rows {
				t.Errorf("%s: the sides have %d rows, of which %d are distinct, want %d", name, total, distinct, rows)
			}
		}
	}
	check("files with the same names", 200)(engine.Concat(data, other).Split(0.7, 0, nil))
	check("both sides of a split", 100)(engine.Concat(data.Split(0.5, 1, nil)).Split(0.7, 0, nil))
	check("both sides of packed rows", 100)(engine.Concat(data.Pack(packing).Split(0.5, 1, nil)).Split(0.7, 0, nil))
	check("packed sides", 100)(engine.Concat(data.Split(0.5, 1, nil)).Pack(packing).Split(0.7, 0, nil))
	check("rest of a directory", 100)(engine.Concat(data.Select(indicesBelow(75)), filesDataset(dir+"/3.jsonl")).Split(0.7, 0, nil))
	check("mixture of all rows", 200)(mixTwo(data, other, 1, 1, 0).Split(0.7, 0, nil))
	check("copy with weight 0", 100)(mixTwo(data, data, 1, 0, 0).Split(0.7, 0, nil))
	check("repeats within groups", 3)(data.Select([]int{0, 0, 1, 1, 2, 2}).SplitShards(0.7, 0, []int{2, 2, 2}))
	train, test := data.Split(0.8, 0, nil)
	check("split first", 100)(train.Weighted(equalWeights(80), 0), test)
}

func TestSecondEpochOfFixedDrawFailsAndResumesWithSelect(t *testing.T) {
	data, other := filesDataset(writeNumberedDocuments(t, 1)), filesDataset(writeNumberedDocuments(t, 201))
	packing := engine.Packing{Length: 16}
	weighted := data.Weighted(equalWeights(100), 0)
	selected := weighted.Select(indicesBelow(100))
	selectAll := func(d engine.Dataset) engine.Dataset {
		return d.Select(indicesBelow(openDataset(t, d, engine.Config{}).Len()))
	}
	short, _ := mixTwo(data, other, 1, 1, 60).Split(0.8, 0, nil)
	stream := engine.Stream(writeNumberedDocuments(t, 401), engine.Streaming{}).Pack(packing)
	for name, c := range map[string]struct{ stopped, fixed engine.Dataset }{
		"pack, select last":   {weighted.Pack(packing), selectAll(weighted.Pack(packing))},
		"pack, select first":  {weighted.Pack(packing), selected.Pack(packing)},
		"bucket":              {weighted.Bucket(16, ""), selectAll(weighted.Bucket(16, ""))},
		"split":               {short, selectAll(short)},
		"weighted twice":      {weighted.Weighted(equalWeights(100), 0), selected.Weighted(equalWeights(100), 0)},
		"source of a mixture": {mixTwo(weighted, other, 1, 1, 0).Pack(packing), mixTwo(selected, other, 1, 1, 0).Pack(packing)},
		"beside a stream":     {mixTwo(weighted.Pack(packing), stream, 1, 1, 20), mixTwo(selected.Pack(packing), stream, 1, 1, 20)},
	} {
		t.Run(name, func(t *testing.T) {
			var warnings []string
			cfg := engine.Config{BatchSize: 4}
			cfg.Warn = func(message string) { warnings = append(warnings, message) }
			p := openDataset(t, c.stopped, cfg)
			if !strings.Contains(strings.Join(warnings, "\n"), "a second epoch will fail") {
				t.Errorf("warnings = %q, want one about the second epoch", warnings)
			}
			cfg.Warn = nil
			want, err := tokensOfEpochs(t, openDataset(t, c.fixed, cfg), 0, 0, 3)
			if err != nil {
				t.Fatal(err)
			}
			got, err := tokensOfEpochs(t, p, 0, 0, 3)
			if err == nil || !strings.Contains(err.Error(), "every epoch would omit the same rows") {
				t.Fatalf("three epochs ended with %v, want an error about omitted rows", err)
			}
			cursor := p.Cursor(batch.Step{Index: p.Steps() - 1})
			resume := func(d engine.Dataset) ([]int, error) {
				resumed := openDataset(t, d, cfg)
				epoch, skip, err := resumed.Resume(cursor)
				if err != nil {
					t.Fatal(err)
				}
				return tokensOfEpochs(t, resumed, epoch, skip, 3)
			}
			if tokens, err := resume(c.stopped); err == nil || len(tokens) > 0 {
				t.Errorf("without Select, the resumed run read %d tokens, and ended with %v", len(tokens), err)
			}
			if rest, err := resume(c.fixed); err != nil || !slices.Equal(append(got, rest...), want) {
				t.Errorf("with Select, the resumed run ended with %v, and has the tokens %v, want %v", err, rest, want[len(got):])
			}
		})
	}
}

func TestFixedDrawStopsAfterResumingAtStartOfSecondEpoch(t *testing.T) {
	drawn := filesDataset(writeNumberedDocuments(t, 1)).Weighted(equalWeights(100), 0).Pack(engine.Packing{Length: 16})
	p := openDataset(t, drawn, engine.Config{BatchSize: 4})
	epoch, skip, err := p.Resume(p.Cursor(batch.Step{Epoch: 1, Index: -1}))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tokensOfEpochs(t, p, epoch, skip, 2); err == nil || !strings.Contains(err.Error(), "omit the same rows") {
		t.Errorf("the second epoch ended with %v, want an error about omitted rows", err)
	}
}

// The cursors of v0.12.0 list a selection of all rows of a draw, which current cursors omit.
func TestReleasedCursorOfSelectedDrawResumes(t *testing.T) {
	d := filesDataset(writeNumberedDocuments(t, 1)).Weighted(equalWeights(100), 60).Select(indicesBelow(60))
	p := openDataset(t, d, engine.Config{BatchSize: 4})
	cursor := p.Cursor(batch.Step{Epoch: 2, Index: 4})
	cursor.Order += "; a selection of 60 (153076f0469b0e48)"
	if epoch, skip, err := p.Resume(cursor); epoch != 2 || skip != 5 || err != nil {
		t.Errorf("Resume = %d, %d, %v, want 2, 5, nil", epoch, skip, err)
	}
}

func TestFixedDrawsThatLoseNoRowAreAllowed(t *testing.T) {
	data := filesDataset(writeNumberedDocuments(t, 1))
	packing := engine.Packing{Length: 16}
	drawn := data.Weighted(equalWeights(100), 0).Pack(packing)
	firstThree := slices.Concat(equalWeights(3), make([]float64, 97))
	for name, c := range map[string]struct {
		data engine.Dataset
		rows int
	}{
		"all rows with weight": {data.Weighted(firstThree, 0).Pack(packing), 3},
		"draw beside all rows": {engine.Concat(data.Pack(packing), drawn), 100},
		"draw with weight 0":   {mixTwo(data.Select([]int{0}).Pack(packing), drawn, 1, 0, 0), 1},
		"weighted called last": {data.Weighted(equalWeights(100), 0), 100},
	} {
		if got := distinctTokens(t, c.data, 20); len(got) != c.rows {
			t.Errorf("%s: got %d distinct rows, want %d", name, len(got), c.rows)
		}
	}
	custom := func([]int) (sampler.Order, error) { return sampler.Shuffled(5), nil }
	for _, cfg := range []engine.Config{{Order: "sequential"}, {Sampler: custom}, {Select: []int{0, 1}}} {
		if _, err := tokensOfEpochs(t, openDataset(t, drawn, cfg), 0, 0, 3); err != nil {
			t.Errorf("%+v: %v", cfg, err)
		}
	}
	for _, epoch := range []int{0, 5} {
		p := openDataset(t, drawn, engine.Config{})
		for range 2 {
			if _, err := tokensOfEpochs(t, p, epoch, 0, epoch+1); err != nil {
				t.Errorf("reading only epoch %d: %v", epoch, err)
			}
		}
	}
}
