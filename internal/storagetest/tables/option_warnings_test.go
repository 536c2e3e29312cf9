package tables_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// checkEveryReaderWarns checks that a table, a cached table, a stream and Verify each warn about path with a message
// that contains want. If want is empty, no warning is expected.
func checkEveryReaderWarns(t *testing.T, path string, opts storage.Options, want string) {
	t.Helper()
	check := func(reader string, warnings []string, err error) {
		t.Helper()
		if err != nil || !strings.Contains(strings.Join(warnings, "\n"), want) || want == "" && len(warnings) > 0 {
			t.Errorf("%s of %s: got %q and %v, want %q", reader, path, warnings, err, want)
		}
	}
	opts.Cache, opts.Nulls = t.TempDir(), true
	for _, reader := range []string{"table", "cached table"} {
		_, warnings, err := storagetest.ReadAllWithWarnings(t, path, opts)
		check(reader, warnings, err)
	}
	messages := make(chan string, 100)
	opts.Warn = func(message string) { messages <- message }
	takeWarnings := func() (warnings []string) {
		for len(messages) > 0 {
			warnings = append(warnings, <-messages)
		}
		return warnings
	}
	stream, err := storage.OpenStream(path, opts)
	if err == nil {
		err = stream.Close()
	}
	check("stream", takeWarnings(), err)
	_, err = verify.Dataset(path, opts, nil, func(p verify.Problem) { t.Errorf("Verify reports %v", p) })
	check("Verify", takeWarnings(), err)
}

func TestUndetectedSeparatorMustBeSet(t *testing.T) {
	dir := storagetest.WriteTextFiles(t, ".csv", "id\x01text\n1\x01first\n2\x01last\n")
	checkFirstRows(t, dir, storage.Options{}, "", `set sep="\x01"`)
	advised := storage.Options{CSV: map[string]string{"sep": "\x01"}}
	checkEveryReaderWarns(t, dir, advised, "")
	checkFirstRows(t, dir, advised, "id=[1 2] text=string|first|last", "")
}

func TestJSONLinesOfArraysAdviseTheTextFormat(t *testing.T) {
	for _, line := range []string{`[{"role":"user"},{"role":"assistant"}]`, `[1, 2]`, `["a"]`} {
		dir := storagetest.WriteTextFiles(t, ".jsonl", line+"\n"+line+"\n")
		checkFirstRows(t, dir, storage.Options{}, "", `set Options.Format to "text"`)
		checkFirstRows(t, dir, storage.Options{Format: "json"}, "", `set Options.Format to "text"`)
		checkFirstRows(t, dir, storage.Options{Format: "text"}, "text=string|"+line+"|"+line, "")
	}
}

func TestIndexOfPlainTextRefusesCSVOption(t *testing.T) {
	file := storagetest.WriteIndex(t, storagetest.WriteTextFiles(t, ".txt", "good: a fine day\nbad: rain\n"), filepath.Join(t.TempDir(), "a.index"), storage.Options{})
	checkFirstRows(t, file, storage.Options{CSV: map[string]string{"sep": ":"}}, "", "Options.CSV differs from the index")
	checkEveryReaderWarns(t, file, storage.Options{}, "")
	checkFirstRows(t, file, storage.Options{}, "text=string|good: a fine day|bad: rain", "")
}

func TestIndexOfImagesWarnsAboutDifferentCSVOption(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.jpg": storagetest.FakeJPEG("a"), "metadata.csv": "file_name,score\na.jpg,1\n"})
	opts := storage.Options{CSV: map[string]string{"na_values": "?"}}
	file := storagetest.WriteIndex(t, dir, filepath.Join(t.TempDir(), "a.index"), storage.Options{})
	checkEveryReaderWarns(t, file, opts, "rebuild the index with the new value")
	checkEveryReaderWarns(t, storagetest.WriteIndex(t, dir, file, opts), opts, "")
}

func TestOldIndexWithMisreadNullsWarnsUntilItIsRebuilt(t *testing.T) {
	dir := storagetest.WriteTextFiles(t, ".csv", "id,score\n1,7\n2,\\N\n")
	file := filepath.Join(t.TempDir(), "a.index")
	for stored, want := range map[string]string{`['\\N']`: "rebuild the index", `{'score': [7]}`: "rebuild the index", `['-1', '?']`: ""} {
		// These values had no effect, so the old index has the columns of an index without the option.
		x, err := index.ReadFile(storagetest.WriteIndex(t, dir, file, storage.Options{}))
		if err != nil {
			t.Fatal(err)
		}
		x.Options.CSV = map[string]string{"na_values": stored}
		content, err := x.Encode()
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, content, 0o666); err != nil {
			t.Fatal(err)
		}
		checkEveryReaderWarns(t, file, storage.Options{}, want)
	}
	storagetest.WriteIndex(t, dir, file, storage.Options{CSV: map[string]string{"na_values": `['\\N']`}})
	checkEveryReaderWarns(t, file, storage.Options{}, "")
	checkFirstRows(t, file, storage.Options{Fill: map[string]float64{"score": -1}}, "id=[1 2] score=[7 -1]", "")
}
