package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// mainVariable makes the test binary run the example instead of the tests.
const mainVariable = "EMBEDDINGS_TEST_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(mainVariable) != "" {
		main()
		return
	}
	log.SetOutput(io.Discard)
	os.Exit(testcache.Run(m))
}

// A tokenCase is a line of testdata/tokens.jsonl, which testdata/tokens.py writes.
type tokenCase struct {
	Text string
	IDs  []int64
}

func TestTokensMatchPython(t *testing.T) {
	tokenizer, err := loadTokenizer("testdata/tokenizer.json", miniLM.maxTokens)
	check(t, err)
	for _, c := range readJSONLines[tokenCase](t, "testdata/tokens.jsonl") {
		if got := tokenizer.encode(c.Text); !slices.Equal(got, c.IDs) {
			t.Errorf("encode(%q) = %v, want %v", c.Text, got, c.IDs)
		}
	}
}

func TestTruncationKeepsTheLastSeparator(t *testing.T) {
	tokenizer, err := loadTokenizer("testdata/tokenizer.json", 4)
	check(t, err)
	if got, want := tokenizer.encode("the loader the"), []int64{2, 5, 6, 3}; !slices.Equal(got, want) { // [CLS] the load [SEP]
		t.Errorf("encode = %v, want %v", got, want)
	}
}

func TestPoolingIgnoresPadding(t *testing.T) {
	for _, c := range []struct {
		pooling   string
		normalize bool
		want      []float32
	}{
		{"mean", false, []float32{1.5, -2}},
		{"mean", true, []float32{0.6, -0.8}},
		{"cls", false, []float32{0, -4}},
		{"cls", true, []float32{0, -1}},
		{"max", false, []float32{3, 0}},
		{"max", true, []float32{1, 0}},
	} {
		s := settings{pooling: c.pooling, normalize: c.normalize}
		if got := s.pool([]float32{0, -4, 3, 0, 9, 9}, []int64{1, 1, 0}); !slices.Equal(got, c.want) {
			t.Errorf("with %+v, pool = %v, want %v", s, got, c.want)
		}
	}
}

func TestTables(t *testing.T) {
	for _, c := range []struct {
		file, content string
		texts         []string
	}{
		{"missing.jsonl", `{"text": "a"}` + "\n" + `{"id": 1}` + "\n" + `{"text": null}` + "\n" + `{"text": ""}`, []string{"a", "", "", ""}},
		{"empty.jsonl", `{"text": ""}`, []string{""}},
		{"numbers.csv", "id,text\n0,3\n1,\n2,NA\n3,4.70\n", []string{"3", "", "NA", "4.70"}},
		{"lines.txt", "the loader\nthe model\n", []string{"the loader", "the model"}},
	} {
		t.Run(c.file, func(t *testing.T) {
			j := newJob(t, writeFile(t, c.file, c.content))
			check(t, runRanks(t, j, 3))
			checkOutput(t, j, c.texts)
		})
	}
}

// Skipping the line would give the later rows the wrong numbers.
func TestMalformedLineStopsTheJob(t *testing.T) {
	j := newJob(t, writeFile(t, "corpus.jsonl", `{"text": "a"}`+"\n{oops}\n"+`{"text": "b"}`))
	if err := runRanks(t, j, 1); err == nil || !strings.Contains(err.Error(), "line 2") {
		t.Errorf("the error is %v, want one that names line 2", err)
	}
}

func TestPaddingIsAtMostATenth(t *testing.T) {
	for _, rows := range []int{3, 30, 300, 2000} {
		texts := randomTexts(rows)
		j := newJob(t, writeCorpus(t, texts))
		var tokens, padding int64
		j.embed = func(b bucket) ([][]float32, error) {
			for _, isReal := range b.mask {
				tokens++
				padding += 1 - isReal
			}
			return echoTokens(b)
		}
		check(t, runRanks(t, j, 1))
		checkOutput(t, j, texts)
		if padding*10 > tokens {
			t.Errorf("with %d rows, %d of %d tokens are padding", rows, padding, tokens)
		}
	}
}

func TestResumeWithDifferentWorldSizes(t *testing.T) {
	texts := randomTexts(300)
	j := newJob(t, writeCorpus(t, texts))
	for _, ranks := range []int{1, 5, 2} {
		var calls atomic.Int32
		j.embed = func(b bucket) ([][]float32, error) {
			if calls.Add(1) > stepBuckets+2 {
				return nil, errors.New("interrupted")
			}
			return echoTokens(b)
		}
		if err := runRanks(t, j, ranks); err == nil || !strings.Contains(err.Error(), "interrupted") {
			t.Fatalf("with %d ranks, the error is %v, want the model's error", ranks, err)
		}
	}
	j.embed = echoTokens
	changed := j
	changed.fingerprint = "another model"
	if runRanks(t, changed, 1) == nil {
		t.Error("the job resumed with a different model")
	}
	check(t, runRanks(t, j, 3))
	checkOutput(t, j, texts)
}

// echoTokens is a model whose vector for each row consists of the token IDs that the mask marks as real.
func echoTokens(b bucket) ([][]float32, error) {
	vectors := make([][]float32, len(b.rows))
	for i, id := range b.ids {
		if row := i / b.length; b.mask[i] == 1 {
			vectors[row] = append(vectors[row], float32(id))
		}
	}
	return vectors, nil
}

func newJob(t *testing.T, corpus string) job {
	tokenizer, err := loadTokenizer("testdata/tokenizer.json", miniLM.maxTokens)
	check(t, err)
	return job{corpus: corpus, out: t.TempDir(), tokenizer: tokenizer, embed: echoTokens, fingerprint: "echo"}
}

func runRanks(t *testing.T, j job, ranks int) error {
	return local.Spawn(t.Context(), ranks, j.run).Wait()
}

// checkOutput checks that a job with the model echoTokens has written the right line for each text.
func checkOutput(t *testing.T, j job, texts []string) {
	t.Helper()
	for row, got := range readOutput(t, j.out, len(texts)) {
		wantIDs, wantError := j.tokenizer.encode(texts[row]), ""
		if texts[row] == "" {
			wantIDs, wantError = nil, errNoText.Error()
		}
		if fmt.Sprint(got.Vector) != fmt.Sprint(wantIDs) || got.Error != wantError {
			t.Fatalf("got %+v, want the vector %v and the error %q", got, wantIDs, wantError)
		}
	}
}

// readOutput returns the lines in dir, ordered by row. It fails unless each row has exactly one line.
func readOutput(t testing.TB, dir string, rows int) []line {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.jsonl"))
	check(t, err)
	var lines []line
	for _, file := range files {
		lines = append(lines, readJSONLines[line](t, file)...)
	}
	if len(lines) != rows {
		t.Fatalf("the output has %d lines, want %d", len(lines), rows)
	}
	slices.SortFunc(lines, func(a, b line) int { return a.Row - b.Row })
	for row, l := range lines {
		if l.Row != row {
			t.Fatalf("the sorted output has row %d in place of row %d", l.Row, row)
		}
	}
	return lines
}

// randomTexts returns n texts, of which most are short, and a few are empty or overlong.
func randomTexts(n int) []string {
	random := rand.New(rand.NewPCG(1, 2))
	texts := make([]string, n)
	for i := range texts {
		for range int(random.ExpFloat64() * 50) {
			texts[i] += fmt.Sprintf("%c ", 'a'+random.IntN(26))
		}
	}
	return texts
}

func writeCorpus(t testing.TB, texts []string) (path string) {
	var content strings.Builder
	for _, text := range texts {
		check(t, json.NewEncoder(&content).Encode(map[string]string{"text": text}))
	}
	return writeFile(t, "corpus.jsonl", content.String())
}

func writeFile(t testing.TB, name, content string) (path string) {
	path = filepath.Join(t.TempDir(), name)
	check(t, os.WriteFile(path, []byte(content), 0o666))
	return path
}

func readJSONLines[T any](t testing.TB, path string) []T {
	content, err := os.ReadFile(path)
	check(t, err)
	var values []T
	for text := range strings.Lines(string(content)) {
		var value T
		check(t, json.Unmarshal([]byte(text), &value))
		values = append(values, value)
	}
	return values
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
