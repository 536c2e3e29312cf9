package tables_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func TestOptionsThatDescribePlainTextFilesAreRefused(t *testing.T) {
	for _, c := range []struct {
		text                  string
		opts                  storage.Options
		message, format, want string
	}{
		{"a:b\nx:y\n", storage.Options{CSV: map[string]string{"sep": ":"}}, "the csv option would have no effect", "csv", "a=string|x b=string|y"},
		{`["x"]`, storage.Options{Orient: "values"}, "Options.Orient would have no effect", "json", "text=string|x"},
	} {
		dir := storagetest.WriteTextFiles(t, ".txt", c.text)
		checkFirstRows(t, dir, c.opts, "", c.message)
		c.opts.Format = c.format
		checkFirstRows(t, dir, c.opts, c.want, "")
	}
	prose := storagetest.WriteTextFiles(t, ".txt", "a fine day\nrain\n")
	checkFirstRows(t, prose, storage.Options{Tokens: 8}, "", "Options.Tokens would have no effect")
	checkFirstRows(t, prose, storage.Options{Tokens: 8, Format: "text"}, "text=string|a fine day|rain", "ignoring Options.Tokens")
}

func TestOneSetOfOptionsServesSeveralFormats(t *testing.T) {
	opts := storage.Options{CSV: map[string]string{"sep": "~"}, Field: "data", Types: map[string]string{"text": "string"}, Columns: []string{"text"}}
	type row struct {
		Text string `parquet:"text"`
	}
	for ext, content := range map[string]string{
		".csv":     "id~text\n1~so, it rains\n",
		".json":    `{"data":[{"text":"so, it rains"}]}`,
		".txt":     "so, it rains\n",
		".parquet": storagetest.EncodeParquet(t, row{"so, it rains"}),
	} {
		checkFirstRows(t, storagetest.WriteTextFiles(t, ext, content), opts, "text=string|so, it rains", "ignoring")
	}
}

func TestTypesCannotConvertBetweenStoredTextAndNumbers(t *testing.T) {
	type row struct {
		N int64
		S string
	}
	const want = "N=[1] S=string|2"
	for ext, content := range map[string]string{".parquet": storagetest.EncodeParquet(t, row{1, "2"}), ".jsonl": `{"N":1,"S":"2"}`} {
		dir := storagetest.WriteTextFiles(t, ext, content)
		asText := storage.Options{Types: map[string]string{"N": "string"}}
		checkFirstRows(t, dir, asText, "", `cannot convert column "N" from int64 to string`)
		if err := firstStreamError(t, dir, asText); ext == ".parquet" && (err == nil || !strings.Contains(err.Error(), "cannot convert")) {
			t.Errorf("a stream of %s: got %v, want an error about the type", ext, err)
		}
		checkFirstRows(t, dir, storage.Options{Types: map[string]string{"S": "int64"}}, "", `cannot convert column "S" from string to int64`)
		checkFirstRows(t, dir, storage.Options{Types: map[string]string{"N": "int64", "S": "string"}}, want, "")
		checkFirstRows(t, dir, storage.Options{Types: map[string]string{"N": "float64"}}, want, "has no effect")
		checkFirstRows(t, dir, storage.Options{}, want, "")
		asText.Columns = []string{"S"}
		checkFirstRows(t, dir, asText, "S=string|2", "")
	}
	nulls := storagetest.WriteTextFiles(t, ".jsonl", `{"n":1,"s":null}`)
	opts := storage.Options{Cache: t.TempDir(), Types: map[string]string{"s": "string"}, Columns: []string{"n", "s"}}
	if got, messages := formatFirstRows(t, nulls, opts); !strings.HasPrefix(got, "n=[1] s=") {
		t.Errorf("a column of nulls that is declared as text: got %q and %q", got, messages)
	}
}

func TestCachedTableReportsItsSkippedRows(t *testing.T) {
	dir := storagetest.WriteTextFiles(t, ".jsonl", "{\"n\":1}\n{oops\n{\"n\":2}\n{oops\n")
	skipped := 0
	opts := storage.Options{Cache: t.TempDir(), SkipBad: 5, Skipped: func(error) { skipped++ }}
	if got, messages := formatFirstRows(t, dir, opts); got != "n=[1 2]" || messages != "" || skipped != 2 {
		t.Fatalf("first open: got %q, %q and %d skipped rows", got, messages, skipped)
	}
	if got, messages := formatFirstRows(t, dir, opts); got != "n=[1 2]" || !strings.Contains(messages, "(2 in total)") || skipped != 2 {
		t.Errorf("second open: got %q, %q and %d skipped rows", got, messages, skipped)
	}
}
