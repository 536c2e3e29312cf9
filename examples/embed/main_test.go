package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/shards"
)

// With 300 rows, the example prints three batches for each of two epochs, and shuffles each epoch differently.
func TestExamplePrintsTwoShuffledEpochs(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shards")
	w, err := shards.Create(dir, shards.WriterConfig{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()
	if err := w.Write(batch.Values("image", make([]uint8, 1200), 2, 2), batch.Values("label", make([]uint8, 300))); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	r, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	args, stdout := os.Args, os.Stdout
	os.Args, os.Stdout = []string{"embed", dir}, out
	main()
	os.Args, os.Stdout = args, stdout
	out.Close()
	text, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	if len(lines) != 6 || !strings.HasSuffix(lines[0], " 512 0") || !strings.HasSuffix(lines[5], " 176 0") || lines[0][4:] == lines[3][4:] {
		t.Errorf("the program printed\n%s\nwant two differently shuffled epochs of three batches", text)
	}
}
