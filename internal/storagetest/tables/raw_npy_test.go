package tables_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func TestHeaderlessNPYFilesAreReadAsRawTokens(t *testing.T) {
	const raw = "\x01\x00\x02\x00\x03\x00\x04\x00"
	saved := fmt.Sprintf("\x93NUMPY\x01\x00\x76\x00%-117s\n", "{'descr': '<u2', 'fortran_order': False, 'shape': (4,), }") + raw
	dolma := storagetest.FilesWithContent(t, "0,2,a\n2,4,b\n", "part-0-00000.csv.gz part-1-00000.csv.gz")
	dolma["part-0-00000.npy"], dolma["part-1-00000.npy"] = raw, raw
	typed, untyped := storage.Options{Tokens: 2, TokenType: batch.Uint16}, storage.Options{Tokens: 2}
	one := func(content string) map[string]string { return map[string]string{"0.npy": content} }
	storagetest.CheckFolders(t, map[string]storagetest.FolderCase{
		"pattern":         {Files: dolma, Path: "*.npy", Opts: typed, Rows: 4},
		"directory":       {Files: dolma, Opts: typed, Rows: 4, Message: `not read \(2 .csv.gz\)`},
		"compressed":      {Files: storagetest.FilesWithContent(t, raw, "0.npy.gz 1.npy.zst"), Opts: typed, Rows: 4},
		"like a table":    {Files: one("a,b\nc,d\n"), Opts: typed, Rows: 2},
		"like IDX":        {Files: one("\x00\x00\x08\x01\x00\x00\x00\x01"), Opts: typed, Rows: 2},
		"no type":         {Files: dolma, Opts: untyped, Message: "no .npy header.*Options.TokenType"},
		"no option":       {Files: dolma, Path: "*.npy", Message: "no .npy header.*Options.TokenType"},
		"header":          {Files: one(saved), Opts: typed, Rows: 2},
		"damaged magic":   {Files: one("x" + saved[1:]), Opts: typed, Message: ".npy header is corrupt"},
		"zeros":           {Files: one(strings.Repeat("\x00", 100) + saved[100:]), Opts: typed, Message: ".npy header is corrupt"},
		"header, renamed": {Files: map[string]string{"0.bin": saved}, Opts: typed, Rows: 2},
	})

	table := storagetest.MustOpen(t, storagetest.WriteFiles(t, t.TempDir(), dolma)+"/*.npy", storage.Options{Tokens: 2, TokenType: batch.Uint16, Cache: t.TempDir()})
	b, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[uint16](b.Column("tokens")); !slices.Equal(got, []uint16{1, 2, 3, 4, 1, 2, 3, 4}) {
		t.Errorf("tokens = %v, want [1 2 3 4 1 2 3 4]", got)
	}

	// Mixing files with and without a header is an error, even beyond the first ten files, which determine the
	// format.
	for _, files := range []map[string]string{
		{"0.npy": saved, "z.npy": raw + raw},
		{"0.npy": raw, "1.npy": raw, "2.npy": raw, "3.npy": raw, "4.npy": raw, "5.npy": raw, "6.npy": raw, "7.npy": raw, "8.npy": raw, "9.npy": raw, "z.npy": saved},
	} {
		_, _, err := storagetest.ReadAllWithWarnings(t, storagetest.WriteFiles(t, t.TempDir(), files), typed)
		if err == nil || !strings.Contains(err.Error(), "z.npy") || !strings.Contains(err.Error(), "header") {
			t.Errorf("files with and without a header: %v", err)
		}
	}
}
