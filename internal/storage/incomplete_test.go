package storage_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

func TestConsistentShardNumbersAreAccepted(t *testing.T) {
	lines := func(names string) map[string]string { return filesWithContent(t, twoLines, names) }
	withCard := func(names, pattern string) map[string]string {
		files := lines(names)
		files["README.md"] = "---\nconfigs:\n- config_name: small\n  data_files: '" + pattern + "'\n---\n"
		return files
	}
	partial := lines("a-00000-of-00005.jsonl a-00001-of-00005.jsonl a-00003-of-00005.jsonl")
	twoExports := lines("a-0-of-1.jsonl a-0-of-2.jsonl a-1-of-2.jsonl")
	splits := lines("train-0-of-2.jsonl train-1-of-2.jsonl test-0-of-2.jsonl")
	checkFolders(t, map[string]folderCase{
		"subset":           {files: partial, path: "a-0000[01]-*", rows: 4},
		"deep subset":      {files: partial, path: "**/a-0000[13]-*", rows: 4},
		"braces":           {files: partial, path: "a-{00000..00001}-of-*", rows: 4},
		"named":            {files: partial, path: "a-0000{0,1,3}-of-00005.jsonl", rows: 6},
		"one file":         {files: partial, path: "a-00001-of-00005.jsonl", rows: 2},
		"from 1":           {files: lines("a_1_of_2.jsonl a_2_of_2.jsonl"), rows: 4},
		"from 1, subset":   {files: lines("a-1-of-3.jsonl a-2-of-3.jsonl"), path: "a-[0-2]-*", rows: 4},
		"one total":        {files: twoExports, path: "a-*-of-2.jsonl", rows: 4},
		"both named":       {files: twoExports, path: "a-0-of-{1,2}.jsonl", rows: 4},
		"hashes":           {files: lines("a-0-of-2-0123456789abcdef.jsonl a-1-of-2-fedcba9876543210.jsonl"), rows: 4},
		"labels":           {files: lines("a-0-of-1_de.jsonl a-0-of-1_en.jsonl a-0-of-2_fr.jsonl a-1-of-2_fr.jsonl"), rows: 8},
		"folders":          {files: lines("de/a-0-of-1.jsonl en/a-0-of-2.jsonl en/a-1-of-2.jsonl"), rows: 6},
		"spread":           {files: lines("0/a-0-of-2.jsonl 1/a-1-of-2.jsonl"), rows: 4},
		"held out":         {files: lines("train/a-0-of-2.jsonl test/a-1-of-2.jsonl"), opts: storage.Options{Split: "train"}, rows: 2},
		"whole split":      {files: splits, opts: storage.Options{Split: "train"}, rows: 4},
		"subset of a card": {files: withCard("a-0-of-3.jsonl a-1-of-3.jsonl", "a-[01]-*"), rows: 4},
		"years":            {files: lines("week_01_of_2024.jsonl top_100_of_2022.jsonl top_100_of_2023.jsonl"), rows: 6},
		"selections":       {files: lines("top_10_of_500.jsonl sample-50-of-900.jsonl"), rows: 4},
		"random names":     {files: lines("2uo5of4e.jsonl x7k2of93.jsonl"), rows: 4},
		"other names":      {files: lines("proof1.jsonl 1-of-us.jsonl best-of-3.jsonl 1-of-0.jsonl 1-of-2/a.jsonl"), rows: 10},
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

func padWithZeros(archive string, size int) string {
	return archive + strings.Repeat("\x00", size-len(archive))
}

func TestTarPaddingIsAccepted(t *testing.T) {
	sorted := encodeTar(t, "0.txt", "1.txt")
	cases := map[string]folderCase{}
	for _, blocks := range long.Pick(t, []int{6, 20, 42, 126, 2048}, []int{6, 42}) {
		for _, name := range []string{"a.tar", "a.tgz"} {
			cases[fmt.Sprint(name, " in records of ", blocks)] = folderCase{files: filesWithContent(t, padWithZeros(sorted, 512*blocks), name), rows: 2}
		}
	}
	checkFolders(t, cases)
}

func TestShardSubsetInDatasetCardCausesNoWarning(t *testing.T) {
	files := filesWithContent(t, twoLines, "a-0-of-3.jsonl a-1-of-3.jsonl")
	files["README.md"] = "---\nconfigs:\n- config_name: default\n  data_files: a-[01]-*\n---\n"
	checkWarning(t, writeFiles(t, t.TempDir(), files), storage.Options{}, 4, "")
}
