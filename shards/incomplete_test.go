package shards_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/index"
)

func TestMissingOrDuplicateShardNumbersCauseWarning(t *testing.T) {
	lines := func(names string) map[string]string { return filesWithContent(t, twoLines, names) }
	withCard := func(names, pattern string) map[string]string {
		files := lines(names)
		files["README.md"] = "---\nconfigs:\n- config_name: small\n  data_files: '" + pattern + "'\n---\n"
		return files
	}
	partial := lines("a-00000-of-00005.jsonl a-00001-of-00005.jsonl a-00003-of-00005.jsonl")
	twoExports := lines("a-0-of-1.jsonl a-0-of-2.jsonl a-1-of-2.jsonl")
	splits := lines("train-0-of-2.jsonl train-1-of-2.jsonl test-0-of-2.jsonl")
	const gaps = `/a-\*-of-00005.jsonl: rows may be missing: only 3 of 5 shards were found, and these numbers are missing: 2, 4; download`
	checkFolders(t, map[string]folderCase{
		"gaps":                {files: partial, rows: 6, message: gaps},
		"wide pattern":        {files: partial, path: "*.jsonl", rows: 6, message: gaps},
		"deep pattern":        {files: partial, path: "**/a-*", rows: 6, message: gaps},
		"subset":              {files: partial, path: "a-0000[01]-*", rows: 4},
		"deep subset":         {files: partial, path: "**/a-0000[13]-*", rows: 4},
		"gap in a subset":     {files: partial, path: "a-0000[0-2]-*", rows: 4, message: "missing: 2;"},
		"braces":              {files: partial, path: "a-{00000..00001}-of-*", rows: 4},
		"named":               {files: partial, path: "a-0000{0,1,3}-of-00005.jsonl", rows: 6},
		"one file":            {files: partial, path: "a-00001-of-00005.jsonl", rows: 2},
		"from 1":              {files: lines("a_1_of_2.jsonl a_2_of_2.jsonl"), rows: 4},
		"from 1, gap":         {files: lines("a.1of3.jsonl.gz a.3of3.jsonl.gz"), rows: 4, message: "missing: 2;"},
		"from 1, subset":      {files: lines("a-1-of-3.jsonl a-2-of-3.jsonl"), path: "a-[0-2]-*", rows: 4},
		"unknown start":       {files: lines("a-1-of-3.jsonl a-2-of-3.jsonl"), rows: 4, message: `missing: 0 \(or 3 if they start at 1\);`},
		"many gaps":           {files: lines("a-000-of-100.jsonl"), rows: 2, message: "1 of 100 .* 1, 2, 3, 4, 5, and more;"},
		"after the ending":    {files: lines("a.jsonl-00000-of-00002"), rows: 2, message: `a.jsonl-\*-of-00002: .* missing: 1;`},
		"unfinished file":     {files: lines("a-0-of-2.jsonl a-1-of-2.jsonl.part"), path: "*.jsonl", rows: 2, message: "missing: 1;"},
		"two totals":          {files: twoExports, rows: 6, message: `2 different totals.*1 matching '/a-\*-of-1.jsonl', 2 matching '/a-\*-of-2.jsonl'`},
		"one total":           {files: twoExports, path: "a-*-of-2.jsonl", rows: 4},
		"both named":          {files: twoExports, path: "a-0-of-{1,2}.jsonl", rows: 4},
		"hashes":              {files: lines("a-0-of-2-0123456789abcdef.jsonl a-1-of-2-fedcba9876543210.jsonl"), rows: 4},
		"repeated":            {files: lines("a-0-of-1-0123456789abcdef.jsonl a-0-of-1-fedcba9876543210.jsonl"), rows: 4, message: "same shard number"},
		"two widths":          {files: lines("a-0-of-1.jsonl a-00-of-01.jsonl"), rows: 4, message: "same shard number"},
		"unpacked":            {files: lines("a-0-of-1.jsonl a-0-of-1.jsonl.zst"), rows: 4, message: "same shard number"},
		"beyond the total":    {files: lines("a-0-of-1.jsonl a-2-of-1.jsonl"), rows: 4, message: "exceeds the total of 1"},
		"from 0 and from 1":   {files: lines("a-0-of-1.jsonl a-1-of-1.jsonl"), rows: 4, message: "cannot include both shard numbers"},
		"labels":              {files: lines("a-0-of-1_de.jsonl a-0-of-1_en.jsonl a-0-of-2_fr.jsonl a-1-of-2_fr.jsonl"), rows: 8},
		"folders":             {files: lines("de/a-0-of-1.jsonl en/a-0-of-2.jsonl en/a-1-of-2.jsonl"), rows: 6},
		"gap in a folder":     {files: lines("de/a-0-of-2.jsonl en/a-0-of-2.jsonl en/a-1-of-2.jsonl"), rows: 6, message: "/de/a-.* missing: 1;"},
		"spread":              {files: lines("0/a-0-of-2.jsonl 1/a-1-of-2.jsonl"), rows: 4},
		"held out":            {files: lines("train/a-0-of-2.jsonl test/a-1-of-2.jsonl"), opts: shards.Options{Split: "train"}, rows: 2},
		"whole split":         {files: splits, opts: shards.Options{Split: "train"}, rows: 4},
		"partial split":       {files: splits, opts: shards.Options{Split: "test"}, rows: 2, message: "/test-.* missing: 1;"},
		"subset of a card":    {files: withCard("a-0-of-3.jsonl a-1-of-3.jsonl", "a-[01]-*"), rows: 4},
		"gap in a card":       {files: withCard("a-0-of-3.jsonl a-1-of-3.jsonl", "a-*"), rows: 4, message: "missing: 2;"},
		"as many, with a gap": {files: lines("a-0-of-3.jsonl a-1-of-3.jsonl a-3-of-3.jsonl"), rows: 6, message: "cannot include both shard numbers"},
		"downloaded twice":    {files: map[string]string{"a-0-of-1.jsonl": twoLines, "a-0-of-1 (1).jsonl": twoLines}, rows: 4, message: "same shard number"},
		"years":               {files: lines("week_01_of_2024.jsonl top_100_of_2022.jsonl top_100_of_2023.jsonl"), rows: 6},
		"random names":        {files: lines("2uo5of4e.jsonl x7k2of93.jsonl"), rows: 4},
		"other names":         {files: lines("proof1.jsonl 1-of-us.jsonl best-of-3.jsonl 1-of-0.jsonl 1-of-2/a.jsonl"), rows: 10},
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

// An incomplete dataset causes a warning every time it is opened, before any row is read: with a cold cache, a warm
// cache or an index. It also fails verification.
func TestIncompleteDataIsReportedOnEveryOpen(t *testing.T) {
	defer func(size int64) { cache.MaxEagerBytes = size }(cache.MaxEagerBytes)
	cache.MaxEagerBytes = 0 // so that opening loads no chunk
	for name, c := range map[string]struct {
		files         map[string]string
		path, readers string
	}{
		"shards": {filesWithContent(t, twoLines, "a-0-of-3.jsonl a-1-of-3.jsonl"), "*.jsonl", "table stream"},
	} {
		t.Run(name, func(t *testing.T) {
			data := filepath.Join(writeFiles(t, t.TempDir(), c.files), c.path)
			var mu sync.Mutex
			var warnings []string
			opts := shards.Options{Cache: t.TempDir(), Warn: func(message string) {
				mu.Lock()
				defer mu.Unlock()
				warnings = append(warnings, message)
			}}
			expectWarning := func(what string, err error) {
				t.Helper()
				if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "rows may be missing") {
					t.Errorf("%s: got %q and %v, want one warning about missing rows", what, warnings, err)
				}
				warnings = nil
			}
			indexFile := filepath.Join(t.TempDir(), "data.index")
			_, err := shards.WriteIndex(data, indexFile, shards.IndexOptions{Options: opts})
			expectWarning("indexing", err)
			for _, path := range []string{data, data, indexFile, indexFile} {
				table, err := shards.Open(path, opts)
				if err == nil {
					err = table.Close()
				}
				expectWarning("table of "+path, err)
				if path == indexFile || strings.Contains(c.readers, "stream") {
					stream, err := shards.OpenStream(path, opts)
					if err == nil {
						err = stream.Close()
					}
					expectWarning("stream of "+path, err)
				}
				var problems []string
				got, err := shards.VerifyWith(path, opts, nil, func(p shards.Problem) { problems = append(problems, p.String()) })
				if want := (shards.Verified{Files: 2, Bad: 1, Rows: 4}); got != want || err != nil {
					t.Errorf("verifying %s: got %+v, %q and %v, want %+v", path, got, problems, err, want)
				}
			}
		})
	}
}

func TestShardSubsetInDatasetCardCausesNoWarning(t *testing.T) {
	files := filesWithContent(t, twoLines, "a-0-of-3.jsonl a-1-of-3.jsonl")
	files["README.md"] = "---\nconfigs:\n- config_name: default\n  data_files: a-[01]-*\n---\n"
	checkWarning(t, writeFiles(t, t.TempDir(), files), shards.Options{}, 4, "")
}

// The splits in Megatron Energon's split.yaml are not applied, so a warning or an error must mention that file,
// unless the user explicitly selects all splits or lists the shards.
func TestMegatronEnergonSplitFileIsReported(t *testing.T) {
	files := filesWithContent(t, encodeTar(t, "0.txt"), "shards/0.tar shards/1.tar")
	files["shards/0.tar.idx"] = "offsets"
	files[".nv-meta/split.yaml"] = "split_parts:\n  train: [shards/0.tar]\n  val: [shards/1.tar]\n"
	said := regexp.QuoteMeta("Megatron Energon lists in /.nv-meta/split.yaml")
	checkFolders(t, map[string]folderCase{
		"root":         {files: files, rows: 2, message: said},
		"train":        {files: files, opts: shards.Options{Split: "train"}, rows: 2, message: said},
		"val":          {files: files, opts: shards.Options{Split: "val"}, message: said},
		"subdirectory": {files: files, path: "shards/", rows: 2, message: said},
		"all":          {files: files, opts: shards.Options{Split: "all"}, rows: 2},
		"named":        {files: files, path: "shards/{0..1}.tar", rows: 2},
	})
}

// Indexes written by v0.6.0 store neither warnings about numbered shards nor the pattern that selected the files.
// Opening one must still warn about a missing shard, but not about a deliberately selected subset.
func TestMissingShardIsReportedWithOldIndex(t *testing.T) {
	files := filesWithContent(t, twoLines, "gap/a-0-of-3.jsonl gap/a-1-of-3.jsonl card/a-0-of-3.jsonl card/a-1-of-3.jsonl card/a-2-of-3.jsonl")
	files["card/README.md"] = "---\nconfigs:\n- config_name: default\n  data_files: a-[01]-*\n---\n"
	dir := writeFiles(t, t.TempDir(), files)
	for pattern, want := range map[string]int{"gap": 1, "gap/a-[01]-*": 0, "card": 0} {
		file := filepath.Join(t.TempDir(), "data.index")
		opts := shards.IndexOptions{Options: shards.Options{Cache: t.TempDir(), Warn: func(string) {}}}
		if _, err := shards.WriteIndex(filepath.Join(dir, pattern), file, opts); err != nil {
			t.Fatal(err)
		}
		x, err := index.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		x.Numbering = nil
		content, err := x.Encode()
		if err = errors.Join(err, os.WriteFile(file, content, 0o666)); err != nil {
			t.Fatal(err)
		}
		if rows, warnings, err := readAllWithWarnings(t, file, shards.Options{}); err != nil || rows != 4 || len(warnings) != want {
			t.Errorf("%q: got %d rows, %q and %v; want 4 rows and %d warnings", pattern, rows, warnings, err, want)
		}
	}
}
