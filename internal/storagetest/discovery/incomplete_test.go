package discovery_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

func TestConsistentShardNumbersAreAccepted(t *testing.T) {
	lines := func(names string) map[string]string { return storagetest.FilesWithContent(t, twoLines, names) }
	withCard := func(names, pattern string) map[string]string {
		files := lines(names)
		files["README.md"] = "---\nconfigs:\n- config_name: small\n  data_files: '" + pattern + "'\n---\n"
		return files
	}
	partial := lines("a-00000-of-00005.jsonl a-00001-of-00005.jsonl a-00003-of-00005.jsonl")
	twoExports := lines("a-0-of-1.jsonl a-0-of-2.jsonl a-1-of-2.jsonl")
	splits := lines("train-0-of-2.jsonl train-1-of-2.jsonl test-0-of-2.jsonl")
	storagetest.CheckFolders(t, map[string]storagetest.FolderCase{
		"subset":           {Files: partial, Path: "a-0000[01]-*", Rows: 4},
		"deep subset":      {Files: partial, Path: "**/a-0000[13]-*", Rows: 4},
		"braces":           {Files: partial, Path: "a-{00000..00001}-of-*", Rows: 4},
		"named":            {Files: partial, Path: "a-0000{0,1,3}-of-00005.jsonl", Rows: 6},
		"one file":         {Files: partial, Path: "a-00001-of-00005.jsonl", Rows: 2},
		"from 1":           {Files: lines("a_1_of_2.jsonl a_2_of_2.jsonl"), Rows: 4},
		"from 1, subset":   {Files: lines("a-1-of-3.jsonl a-2-of-3.jsonl"), Path: "a-[0-2]-*", Rows: 4},
		"one total":        {Files: twoExports, Path: "a-*-of-2.jsonl", Rows: 4},
		"both named":       {Files: twoExports, Path: "a-0-of-{1,2}.jsonl", Rows: 4},
		"hashes":           {Files: lines("a-0-of-2-0123456789abcdef.jsonl a-1-of-2-fedcba9876543210.jsonl"), Rows: 4},
		"labels":           {Files: lines("a-0-of-1_de.jsonl a-0-of-1_en.jsonl a-0-of-2_fr.jsonl a-1-of-2_fr.jsonl"), Rows: 8},
		"folders":          {Files: lines("de/a-0-of-1.jsonl en/a-0-of-2.jsonl en/a-1-of-2.jsonl"), Rows: 6},
		"spread":           {Files: lines("0/a-0-of-2.jsonl 1/a-1-of-2.jsonl"), Rows: 4},
		"held out":         {Files: lines("train/a-0-of-2.jsonl test/a-1-of-2.jsonl"), Opts: storage.Options{Split: "train"}, Rows: 2},
		"whole split":      {Files: splits, Opts: storage.Options{Split: "train"}, Rows: 4},
		"subset of a card": {Files: withCard("a-0-of-3.jsonl a-1-of-3.jsonl", "a-[01]-*"), Rows: 4},
		"years":            {Files: lines("week_01_of_2024.jsonl top_100_of_2022.jsonl top_100_of_2023.jsonl"), Rows: 6},
		"selections":       {Files: lines("top_10_of_500.jsonl sample-50-of-900.jsonl"), Rows: 4},
		"random names":     {Files: lines("2uo5of4e.jsonl x7k2of93.jsonl"), Rows: 4},
		"other names":      {Files: lines("proof1.jsonl 1-of-us.jsonl best-of-3.jsonl 1-of-0.jsonl 1-of-2/a.jsonl"), Rows: 10},
	})
}

// encodeTar returns a tar archive with a one-byte file for each name. Each file occupies 1024 bytes, and no padding
// follows the end-of-archive marker.
func encodeTar(t *testing.T, names ...string) string {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, name := range names {
		if err := w.WriteHeader(&tar.Header{Name: name, Size: 1}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte("1")); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return archive.String()
}

func TestTarPaddingIsAccepted(t *testing.T) {
	sorted := encodeTar(t, "0.txt", "1.txt")
	cases := map[string]storagetest.FolderCase{}
	for _, blocks := range long.Pick(t, []int{6, 20, 42, 126, 2048}, []int{6, 42}) {
		for _, name := range []string{"a.tar", "a.tgz"} {
			cases[fmt.Sprint(name, " in records of ", blocks)] = storagetest.FolderCase{Files: storagetest.FilesWithContent(t, storagetest.PadWithZeros(sorted, 512*blocks), name), Rows: 2}
		}
	}
	storagetest.CheckFolders(t, cases)
}

func TestShardSubsetInDatasetCardCausesNoWarning(t *testing.T) {
	files := storagetest.FilesWithContent(t, twoLines, "a-0-of-3.jsonl a-1-of-3.jsonl")
	files["README.md"] = "---\nconfigs:\n- config_name: default\n  data_files: a-[01]-*\n---\n"
	storagetest.CheckWarning(t, storagetest.WriteFiles(t, t.TempDir(), files), storage.Options{}, 4, "")
}
