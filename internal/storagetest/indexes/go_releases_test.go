package indexes_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

// This file checks results for which the standard library differs between releases of Go.

func TestManifestCutBetweenValuesIsCalledTruncated(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "out")
	w, err := write.Create(dir, write.WriterConfig{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Write(batch.Values("x", []int64{1})), w.Close()); err != nil {
		t.Fatal(err)
	}
	manifest := filepath.Join(dir, "index.json")
	text, err := os.ReadFile(manifest)
	if err != nil {
		t.Fatal(err)
	}
	for _, bracket := range []byte("]}") {
		if err := os.WriteFile(manifest, text[:bytes.LastIndexByte(text, bracket)], 0o666); err != nil {
			t.Fatal(err)
		}
		if _, err := storage.Open(dir, storage.Options{Cache: t.TempDir()}); err == nil || !strings.Contains(err.Error(), "is truncated") {
			t.Errorf("cut before %c: got %v, want an error that says that the file is truncated", bracket, err)
		}
	}
}

// The parts of a conversion compare this text. U+1FAE9 is unknown to Go 1.26, which therefore escaped it.
func TestOriginEscapesNewCharacters(t *testing.T) {
	const column = "é\U0001fae9"
	path := filepath.Join(t.TempDir(), "a.csv")
	if err := os.WriteFile(path, []byte(column+",y\n1,2\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	table, err := storage.Open(path, storage.Options{Cache: t.TempDir(), Columns: []string{column}})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	if got, want := table.Origin().Options, `Columns={"é\U0001fae9"}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
