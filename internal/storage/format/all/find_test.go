package all

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

func TestFindDetectsFormatAndDataFiles(t *testing.T) {
	for _, c := range []struct {
		files map[string]string // file contents by name
		want  string            // the format and the selected files, or a substring of the error
	}{
		{map[string]string{"README.md": "# Data", "dataset_infos.json": `{"a":1}`, "train.json": `{"a":1}`}, "jsonl train.json"},
		{map[string]string{"train.jsonl": `{"a":1}`, "tokenizer.json": `{"b":1}`}, "jsonl train.jsonl"},
		{map[string]string{"train.jsonl": `{"a":1}`, "meta.json": "{\n\"b\":1\n}"}, "jsonl train.jsonl"},
		{map[string]string{"b.jsonl": `{"a":1}`, "a.json": `[{"a":1}]`}, "jsonl a.json b.jsonl"},
		{map[string]string{"0.jpg": "<html>", "1.jpg": "\xff\xd8\xff"}, "images 0.jpg 1.jpg"},
		{map[string]string{"a.txt": `{"a":1}`}, "jsonl a.txt"},
		{map[string]string{"data": `[ {"a":1}]`}, "jsonl data"},
		{map[string]string{"a.txt": "a\tb\n1\t2"}, "csv a.txt"},
		{map[string]string{"a": "a;b\n1;2\n"}, "csv a"},
		{map[string]string{"a.jsonl": "\xff\xfe{\x00}\x00\n\x00"}, "jsonl a.jsonl"}, // UTF-16
		{map[string]string{"Thumbs.db": "\xd0\xcf", "desktop.ini": "[.ShellClassInfo]", "part-0": `{"a":1}`}, "jsonl part-0"},
		{map[string]string{"a.csv": "a\n1\n", "a.json": "{}", "b.csv": "a\n1\n"}, "csv a.csv b.csv"},
		{map[string]string{"README.md": "# Data", "train-00000-of-00002": "{\"a\":1}", "train-00001-of-00002": "{\"a\":1}"}, "jsonl train-00000-of-00002 train-00001-of-00002"},
		{map[string]string{"README.md": "# Data", "dataset_infos.json": "{}", "figure.png": "\x89PNG\r\n", "train-00000-of-00002.parquet": "PAR1", "train-00001-of-00002.parquet": "PAR1"}, "parquet train-00000-of-00002.parquet train-00001-of-00002.parquet"},
		{map[string]string{"a.jpg": "\xff\xd8\xff", "metadata.csv": "file_name\na.jpg\n"}, "images a.jpg metadata.csv"},
		{map[string]string{"metadata.csv": "a\n1\n"}, "csv metadata.csv"},
		{map[string]string{"a.txt": "Hello, world.\nBye, world.\n"}, ""},
		{map[string]string{"dataset_infos.json": `{"a":1}`, "README.md": "# Data"}, ""},
		{map[string]string{"pretty.json": "{\n\"a\": 1}"}, "jsonl pretty.json"},
		{map[string]string{"pretty.jsonl": "{\n\"a\": 1}"}, "jsonl pretty.jsonl"},
		{map[string]string{"a.jsonl": `{"a":1}`, "notes.txt": "Hello, world.\n"}, "jsonl a.jsonl"},
		{map[string]string{"README.md": "# Data", "figure.png": "\x89PNG\r\n", "a.jsonl": `{"a":1}`}, "jsonl a.jsonl"},
		{map[string]string{"README.md": "# Data", "figure.png": "\x89PNG\r\n", "a.json": `{"a":1}`}, "images figure.png"},
		{map[string]string{"a.jpg": "\xff\xd8\xff", "a.json": `{"a":1}`}, "images a.jpg"},
		{map[string]string{"empty.csv": "", "a.jsonl": `{"a":1}`}, "jsonl a.jsonl"},
		{map[string]string{"cache-1f.arrow": "ARROW1", "data.arrow": "ARROW1"}, "arrow data.arrow"},

		// Mixed formats are an error, because choosing one would silently drop rows.
		{map[string]string{"a.jsonl": `{"a":1}`, "b.csv": "a\n1\n"}, "different formats together: DIR/b.csv (csv) and DIR/a.jsonl (jsonl); select the files with a pattern such as 'DIR/*.jsonl'"},
		{map[string]string{"a.json": `[{"a":1}]`, "b.csv": "a\n1\n"}, "different formats together: DIR/b.csv (csv) and DIR/a.json (jsonl)"},
		{map[string]string{"a.parquet": "PAR1", "b.csv": "a\n1\n"}, "different formats together: DIR/a.parquet (parquet) and DIR/b.csv (csv)"},
		{map[string]string{"a.png": "\x89PNG\r\n", "b.npy": "\x93NUMPY"}, "different formats together: DIR/b.npy (npy) and DIR/a.png (images)"},
		{map[string]string{"a.png": "\x89PNG\r\n", "b.csv": "a\n1\n"}, "rename it to metadata.csv"},
	} {
		dir := t.TempDir()
		for name, text := range c.files {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
		}
		files, err := source.List(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		f, files, err := Find(t.Context(), files, len(files) == 1)
		if err == nil {
			got = f.Name
			for _, file := range files {
				got += " " + filepath.Base(file.Name)
			}
		} else if !errors.Is(err, ErrUnknown) {
			got = strings.ReplaceAll(err.Error(), filepath.ToSlash(dir), "DIR")
		}
		if got != c.want && (err == nil || c.want == "" || !strings.Contains(got, c.want)) {
			t.Errorf("%v: got %q, want %q", c.files, got, c.want)
		}
	}
}

// detectAndOpen detects the format of the files at path, opens them, and returns their parts.
func detectAndOpen(path string, opts format.Options) ([]format.Part, error) {
	files, err := source.List(context.Background(), path)
	if err != nil {
		return nil, err
	}
	f, files, err := Find(context.Background(), files, len(files) == 1)
	if err != nil {
		return nil, err
	}
	return f.Open(context.Background(), note.Discard, &format.Set{Files: files, Options: opts})
}
