package engine_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// jsonRow is one line of a JSON Lines file.
type jsonRow = map[string]any

func writeObjects(t *testing.T, rows ...jsonRow) string {
	t.Helper()
	var text []byte
	for _, row := range rows {
		line, err := json.Marshal(row)
		if err != nil {
			t.Fatal(err)
		}
		text = append(append(text, line...), '\n')
	}
	path := filepath.Join(t.TempDir(), "rows.jsonl")
	if err := os.WriteFile(path, text, 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// targets contains what a causal model learns. Each key is a label that counts, and the tokens that it sees.
type targets map[string]bool

// add adds the targets of a sequence that a model sees alone. A label of -100 does not count.
func (all targets) add(tokens, labels []int) targets {
	for k := 1; k < len(tokens); k++ {
		if labels[k] != -100 {
			all[fmt.Sprint(tokens[:k], " -> ", labels[k])] = true
		}
	}
	return all
}

// textTargets returns the targets of sequences in which every token counts.
func textTargets(sequences ...[]int) targets {
	all := targets{}
	for _, tokens := range sequences {
		all.add(tokens, tokens)
	}
	return all
}

// readTargets returns the targets of one epoch of packed rows. It checks that position_ids and cu_seq_lens_q mark the
// same sequences, and that no sequence starts with a label.
func readTargets(t *testing.T, packed engine.Dataset, cfg engine.Config) (targets, error) {
	t.Helper()
	cfg.BatchSize, cfg.Warn = 3, func(string) {}
	p, err := packed.Open(t.Context(), cfg)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	all := targets{}
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			return nil, fmt.Errorf("after opening: %w", err)
		}
		column := func(name string) []int { return batch.Append[int](nil, b.Column(name)) }
		tokens, labels, positions, ends := column("input_ids"), column("labels"), column("position_ids"), column("cu_seq_lens_q")
		if ends[len(ends)-1] != len(tokens) {
			t.Fatalf("cu_seq_lens_q is %v for %d tokens", ends, len(tokens))
		}
		for i, end := range ends[1:] {
			start := ends[i]
			if !slices.Equal(positions[start:end], rowsUpTo(end-start)) || labels[start] != -100 {
				t.Fatalf("cu_seq_lens_q is %v for the positions %v and the labels %v", ends, positions, labels)
			}
			all.add(tokens[start:end], labels[start:end])
		}
	}
	return all, nil
}

func checkTargets(t *testing.T, packed engine.Dataset, want targets) {
	t.Helper()
	got, err := readTargets(t, packed, engine.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if !maps.Equal(got, want) {
		t.Errorf("the model learns\n%q, want\n%q", slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
}

// copyColumns is a stream's transform that returns its input.
func copyColumns(_ context.Context, rows engine.Rows) (columns []batch.Column, err error) {
	for _, f := range rows.Layout.Fields() {
		columns = append(columns, rows.Column(f.Name))
	}
	return columns, nil
}

// datasetAndStream returns the rows of a file as a counted dataset, and as a stream whose epoch has enough packed rows
// for all documents.
func datasetAndStream(path string, opts storage.Options) map[string]engine.Dataset {
	return map[string]engine.Dataset{
		"dataset": engine.Files(path, opts),
		"stream":  engine.Stream(path, engine.Streaming{Options: opts, Length: 90}),
	}
}

// randomDocuments returns up to 30 documents of at most 24 tokens, what they teach, and the name of their loss mask.
// They have a random combination of padding, several sequences, labels and a loss mask.
func randomDocuments(random *rand.Rand) (rows []jsonRow, want targets, lossMask string) {
	want = targets{}
	marker := randomChoice(random, "", "position_ids", "seq_lengths", "attention_mask")
	isPadded, hasLabels := random.IntN(3) > 0, random.IntN(2) == 0
	lossMask = randomChoice(random, "", "completion_mask")
	nextToken := 10
	for range 1 + random.IntN(30) {
		columns := map[string][]int{}
		add := func(token, label, counts, attention, position int) {
			for name, value := range map[string]int{
				"input_ids": token, "labels": label, "completion_mask": counts, "attention_mask": attention, "position_ids": position,
			} {
				columns[name] = append(columns[name], value)
			}
		}
		pad := func(most int) {
			for n := random.IntN(most + 1); isPadded && n > 0; n-- {
				add(2, 2, 1, 0, random.IntN(2))
			}
		}
		numSequences := 1
		if marker != "" {
			numSequences += random.IntN(3)
		}
		pad(3)
		var lengths []int
		for sequence := range numSequences {
			var tokens, labels []int
			for position := range 1 + random.IntN(4) {
				nextToken++
				label, counts, attention := nextToken, 1, 1
				if hasLabels {
					label = randomChoice(random, -100, nextToken+1000, nextToken+1000)
				}
				if lossMask != "" {
					counts = min(1, random.IntN(3))
				}
				if marker == "attention_mask" {
					attention += sequence
				}
				add(nextToken, label, counts, attention, position)
				if counts == 0 {
					label = -100
				}
				tokens, labels = append(tokens, nextToken), append(labels, label)
				if position%2 == 1 {
					pad(1)
				}
			}
			want.add(tokens, labels)
			lengths = append(lengths, len(tokens))
		}
		pad(3)
		columns["seq_lengths"] = lengths
		row := jsonRow{"input_ids": columns["input_ids"]}
		for name, isStored := range map[string]bool{"labels": hasLabels, lossMask: true, marker: true} {
			if isStored && name != "" {
				row[name] = columns[name]
			}
		}
		if isPadded {
			row["attention_mask"] = columns["attention_mask"]
		}
		rows = append(rows, row)
	}
	return rows, want, lossMask
}

func TestPackedDocumentsTeachWhatTheyTeachAlone(t *testing.T) {
	for seed := range numRandomCases(t, 40) {
		random := rand.New(rand.NewPCG(seed, 163))
		rows, want, lossMask := randomDocuments(random)
		path := writeObjects(t, rows...)
		sources := datasetAndStream(path, storage.Options{})
		sources["transform"] = engine.Stream(path, engine.Streaming{Transform: copyColumns, Length: 90})
		packing := engine.Packing{Length: 24 + random.IntN(20), LossMask: lossMask, Flatten: seed%2 == 0}
		for name, d := range sources {
			t.Run(fmt.Sprint(seed, name), func(t *testing.T) { checkTargets(t, d.Pack(packing), want) })
		}
	}
}

func TestPackAcceptsRightDocuments(t *testing.T) {
	ids := func(tokens ...int) []int { return tokens }
	for name, c := range map[string]struct {
		rows    []jsonRow
		opts    storage.Options
		packing engine.Packing
		want    targets
	}{
		"booleans in JSON": {
			rows:    []jsonRow{{"input_ids": ids(1, 2, 3, 9), "answer": []bool{false, false, true, true}, "attention_mask": []bool{true, true, true, false}}},
			packing: engine.Packing{LossMask: "answer"},
			want:    targets{"[1 2] -> 3": true},
		},
		"truncated booleans": {
			rows:    []jsonRow{{"input_ids": ids(1, 2, 3, 4), "answer": []bool{false, false, true, true}}, {"input_ids": ids(5), "answer": []bool{true}}},
			opts:    storage.Options{MaxLength: 3},
			packing: engine.Packing{LossMask: "answer"},
			want:    targets{"[1 2] -> 3": true},
		},
		"masks that change no label": {
			rows: []jsonRow{{"input_ids": ids(1, 2, 3), "completion_mask": ids(0, 1, 1), "loss_mask": []bool{false, true, true}, "mask": "text"}},
			want: textTargets(ids(1, 2, 3)),
		},
		"a mask that the labels have applied": {
			rows: []jsonRow{{"input_ids": ids(1, 2, 3), "labels": ids(-100, -100, 3), "completion_mask": ids(0, 0, 1), "input_mask": ids(1, 1, 0)}},
			want: targets{"[1 2] -> 3": true},
		},
		"a token that was appended after tokenizing": {
			rows: []jsonRow{{"input_ids": ids(1, 2, 3), "attention_mask": ids(1, 1), "position_ids": ids(0, 1)}},
			want: textTargets(ids(1, 2, 3)),
		},
		"the mask of another column": {
			rows:    []jsonRow{{"input_ids": ids(1, 0), "attention_mask": ids(1, 0), "summary": ids(5, 6)}},
			packing: engine.Packing{Column: "summary"},
			want:    textTargets(ids(5, 6)),
		},
		"long text with labels": {
			rows:    []jsonRow{{"input_ids": ids(1, 2, 3, 4, 5), "labels": ids(-100, 2, 3, 4, 5), "attention_mask": ids(1, 1, 1, 1, 1)}},
			packing: engine.Packing{Length: 3},
			want:    textTargets(ids(1, 2, 3), ids(4, 5)),
		},
		"a long row that is split between its chats": {
			rows:    []jsonRow{{"input_ids": ids(1, 2, 3, 4, 5, 6), "labels": ids(-100, -100, 3, -100, -100, 6), "seq_lengths": ids(3, 3)}},
			packing: engine.Packing{Length: 3},
			want:    targets{"[1 2] -> 3": true, "[4 5] -> 6": true},
		},
		"lengths that count the padding": {
			rows: []jsonRow{{"input_ids": ids(1, 2, 0, 3, 4), "attention_mask": ids(1, 1, 0, 1, 1), "seq_lengths": ids(2, 3)}},
			want: textTargets(ids(1, 2), ids(3, 4)),
		},
		"a list of no images": {
			rows: []jsonRow{{"input_ids": ids(1, 2), "images": []int{}, "pixel_values": []int{}}},
			want: textTargets(ids(1, 2)),
		},
	} {
		if c.packing.Length == 0 {
			c.packing.Length = 8
		}
		for source, d := range datasetAndStream(writeObjects(t, c.rows...), c.opts) {
			t.Run(name+"/"+source, func(t *testing.T) { checkTargets(t, d.Pack(c.packing), c.want) })
		}
	}
}

func TestPackReadsMarkersThatSomeRowsLack(t *testing.T) {
	path := writeObjects(t, jsonRow{"input_ids": []int{1, 2, 0}, "attention_mask": []int{1, 1, 0}}, jsonRow{"input_ids": []int{3, 4}})
	checkTargets(t, filesDataset(path).Pack(engine.Packing{Length: 8}), textTargets([]int{1, 2}, []int{3, 4}))
}

func TestPackStopsEarlyAndItsAdviceWorks(t *testing.T) {
	ids := func(tokens ...int) []int { return tokens }
	onlyTokens := storage.Options{Columns: []string{"input_ids"}}
	chat := jsonRow{"input_ids": ids(1, 2, 3), "completion_mask": ids(0, 0, 1), "attention_mask": ids(1, 1, 1)}
	longChat := jsonRow{"input_ids": ids(4, 5, 6, 7, 8), "completion_mask": ids(0, 0, 0, 0, 1), "attention_mask": ids(1, 1, 1, 1, 1)}
	type remedy struct {
		opts    storage.Options
		packing engine.Packing
		want    targets
	}
	ignoreColumn := remedy{onlyTokens, engine.Packing{Length: 4}, textTargets(ids(1, 2, 3))}
	nameMask := remedy{packing: engine.Packing{Length: 4, LossMask: "completion_mask"}, want: targets{"[1 2] -> 3": true}}
	for name, c := range map[string]struct {
		rows     []jsonRow
		packing  engine.Packing
		cause    string
		remedies []remedy
	}{
		"a loss mask": {[]jsonRow{chat}, engine.Packing{}, `set Packing.LossMask to "completion_mask"`, []remedy{nameMask, ignoreColumn}},
		"a loss mask beside attention_mask": {
			[]jsonRow{chat}, engine.Packing{LossMask: "attention_mask"}, `"completion_mask" looks like a loss mask`, []remedy{nameMask},
		},
		"a loss mask of booleans": {
			[]jsonRow{{"input_ids": ids(1, 2, 3), "completion_mask": []bool{false, false, true}}},
			engine.Packing{}, `"completion_mask" looks like a loss mask`, []remedy{nameMask, ignoreColumn},
		},
		"a short loss mask": {
			[]jsonRow{{"input_ids": ids(1, 2, 3), "completion_mask": ids(0, 1)}},
			engine.Packing{}, "does not have one value per token", []remedy{ignoreColumn},
		},
		"a long chat": {[]jsonRow{chat, longChat}, nameMask.packing, "a completion without its prompt", []remedy{
			{packing: engine.Packing{Length: 4, LossMask: "completion_mask", TooLong: "drop"}, want: nameMask.want},
			{packing: engine.Packing{Length: 5, LossMask: "completion_mask"}, want: targets{"[1 2] -> 3": true, "[4 5 6 7] -> 8": true}},
		}},
		"a long chat with labels": {
			[]jsonRow{{"input_ids": ids(1, 2, 3, 4, 5, 6), "labels": ids(-100, -100, 3, 4, 5, 6)}}, engine.Packing{}, `column "labels" excludes`,
			[]remedy{{packing: engine.Packing{Length: 4, Strategy: "concat"}, want: targets{"[1 2] -> 3": true, "[1 2 3] -> 4": true, "[5] -> 6": true}}},
		},
		"padding beyond a row": {
			[]jsonRow{{"input_ids": ids(1, 2, 0, 0, 0), "attention_mask": ids(1, 1, 0, 0, 0)}, {"input_ids": ids(3, 4), "attention_mask": ids(1, 1)}},
			engine.Packing{TooLong: "drop"}, "is padded to 5 tokens",
			[]remedy{{packing: engine.Packing{Length: 5}, want: textTargets(ids(1, 2), ids(3, 4))}},
		},
		"a mask that does not match": {
			[]jsonRow{{"input_ids": ids(1, 2, 3), "attention_mask": ids(1, 0)}}, engine.Packing{}, "has 2 values", []remedy{ignoreColumn},
		},
		"lengths that do not add up": {
			[]jsonRow{{"input_ids": ids(1, 2, 3), "seq_lengths": ids(1, 1)}}, engine.Packing{}, "do not add up", []remedy{ignoreColumn},
		},
		"labels of a translation": {[]jsonRow{{"input_ids": ids(1, 2, 3), "labels": ids(7)}}, engine.Packing{}, "use bucket", []remedy{ignoreColumn}},
		"labels of a classifier":  {[]jsonRow{{"input_ids": ids(1, 2, 3), "labels": 1}}, engine.Packing{}, "use bucket", []remedy{ignoreColumn}},
		"labels with nulls":       {[]jsonRow{{"input_ids": ids(1, 2, 3), "labels": []any{nil, 2, 3}}}, engine.Packing{}, "write -100", []remedy{ignoreColumn}},
		"images": {
			[]jsonRow{{"input_ids": ids(1, 2, 3), "pixel_values": [][]float64{{0.5, 0.25}}}}, engine.Packing{}, "add the column to Packing.Keep",
			[]remedy{ignoreColumn, {packing: engine.Packing{Length: 4, Keep: engine.Keep("pixel_values")}, want: ignoreColumn.want}},
		},
	} {
		path := writeObjects(t, c.rows...)
		c.packing.Length = 4
		for source, d := range datasetAndStream(path, storage.Options{}) {
			t.Run(name+"/"+source, func(t *testing.T) {
				checkStopsAtOpen(t, d.Pack(c.packing), c.cause)
				for _, r := range c.remedies {
					checkTargets(t, datasetAndStream(path, r.opts)[source].Pack(r.packing), r.want)
				}
			})
		}
	}
}

func checkStopsAtOpen(t *testing.T, packed engine.Dataset, cause string) {
	t.Helper()
	_, err := readTargets(t, packed, engine.Config{Options: storage.Options{SkipBad: 100}})
	if err == nil || !strings.Contains(err.Error(), cause) || strings.HasPrefix(err.Error(), "after opening") {
		t.Errorf("got the error %v, want one from Open with %q", err, cause)
	}
}

func TestPackRejectsUnmarkedPadding(t *testing.T) {
	var plain, masked, labeled, leftPadded []jsonRow
	var texts [][]int
	for i := range 12 {
		text := mapRows(rowsUpTo(3+i%4), func(k int) int { return 100*(i+1) + k })
		padding := 12 - len(text)
		tokens := slices.Concat(text, slices.Repeat([]int{2}, padding))
		labels := slices.Concat(text, slices.Repeat([]int{-100}, padding))
		mask := slices.Concat(slices.Repeat([]int{1}, len(text)), make([]int, padding))
		texts = append(texts, text)
		plain = append(plain, jsonRow{"input_ids": tokens})
		masked = append(masked, jsonRow{"input_ids": tokens, "attention_mask": mask})
		labeled = append(labeled, jsonRow{"input_ids": tokens, "labels": labels})
		leftPadded = append(leftPadded, jsonRow{"input_ids": slices.Concat(tokens[len(text):], text), "labels": slices.Concat(labels[len(text):], text)})
	}
	for _, source := range []string{"dataset", "stream"} {
		pack := func(rows []jsonRow) engine.Dataset {
			return datasetAndStream(writeObjects(t, rows...), storage.Options{})[source].Pack(engine.Packing{Length: 24})
		}
		checkStopsAtOpen(t, pack(plain), "most end with repeats of token 2")
		checkStopsAtOpen(t, pack(leftPadded), "most begin with repeats of token 2")
		checkTargets(t, pack(masked), textTargets(texts...))
		checkTargets(t, pack(labeled), textTargets(texts...))
	}
}

// writeChats writes 200 chats of 3 tokens to shards with stored lengths. Chat 150 has 9 tokens.
func writeChats(t *testing.T) string {
	length := func(row int) int {
		if row == 150 {
			return 9
		}
		return 3
	}
	tokens := func(row int) []int32 { return slices.Repeat([]int32{int32(row + 1)}, length(row)) }
	mask := func(row int) []int32 { return append(make([]int32, length(row)-1), 1) }
	return writeShards(t, batch.Ragged("input_ids", mapRows(rowsUpTo(200), tokens)), batch.Ragged("answer", mapRows(rowsUpTo(200), mask)))
}

func TestPackFindsLateLongChatWhenItOpens(t *testing.T) {
	chats := filesDataset(writeChats(t))
	packing := engine.Packing{Length: 6, LossMask: "answer"}
	if _, err := readTargets(t, chats.Pack(engine.Packing{Length: 6}), engine.Config{}); err != nil { // caches a plan
		t.Fatal(err)
	}
	checkStopsAtOpen(t, chats.Pack(packing), "row 150 of")
	checkStopsAtOpen(t, chats.Select(rowsUpTo(160)).Pack(packing), "row 150 of")
	if got, err := readTargets(t, chats.Select(rowsUpTo(150)).Pack(packing), engine.Config{}); err != nil || len(got) != 150 {
		t.Errorf("the selection without the long chat has %d targets, %v; want 150", len(got), err)
	}
}

func TestPackKeepsValuesOnceForDocumentWithSeveralSpans(t *testing.T) {
	path := writeObjects(t, jsonRow{
		"input_ids": []int{0, 1, 2, 0, 3, 4}, "attention_mask": []int{0, 1, 1, 0, 1, 1},
		"position_ids": []int{0, 5, 6, 0, 7, 0}, "pixel_values": []float64{0.5},
	})
	for source, d := range datasetAndStream(path, storage.Options{}) {
		packed := d.Pack(engine.Packing{Length: 6, Keep: engine.Keep("pixel_values", "position_ids")})
		for b, err := range openDataset(t, packed, engine.Config{BatchSize: 1}).Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, name := range []string{"input_ids", "labels", "position_ids", "cu_seq_lens_q", "pixel_values"} {
				got = append(got, fmt.Sprint(batch.Append[float64](nil, b.Column(name))))
			}
			if want := "[1 2 3 4 0 0] [-100 2 3 -100 -100 -100] [5 6 7 0 0 1] [0 3 4 6] [0.5]"; strings.Join(got, " ") != want {
				t.Fatalf("%s: got %s, want %s", source, got, want)
			}
		}
	}
}
