//go:build !race

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// For every input format, inspect reports the same column digests for the converted shards as for the original
// dataset.
func TestConvertPreservesDigests(t *testing.T) {
	t.Parallel()
	flags := map[string][]string{
		"../../internal/storage/testdata/huggingface/nulls":        {"--fill", "list=0,pair=0,image=0"}, // its lists contain nulls
		"../../internal/storage/testdata/huggingface/splits/train": nil,
	}
	for _, file := range []string{"../../internal/storage/format/testdata/expected.json", "../../internal/storage/testdata/huggingface/expected.json"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var sets map[string]struct{ Options struct{ Tokens int } }
		if err := json.Unmarshal(text, &sets); err != nil {
			t.Fatal(err)
		}
		for name, set := range sets {
			source := slashpath.Join(filepath.Dir(file), name)
			if _, ok := flags[source]; !ok && set.Options.Tokens == 0 {
				flags[source] = nil
			}
		}
	}
	isSelected := long.OneIn(t, 4)
	for _, source := range slices.Sorted(maps.Keys(flags)) {
		if !isSelected() {
			continue
		}
		flags := flags[source]
		t.Run(filepath.Base(source), func(t *testing.T) {
			t.Parallel()
			out := filepath.Join(t.TempDir(), "out")
			mustRun(t, append([]string{"convert", source, "--out", out, "--rows", "7"}, flags...)...)
			want := mustRun(t, append([]string{"inspect", "--json", "--digest", source}, flags...)...)
			got := mustRun(t, "inspect", "--json", "--digest", out)
			want = want[strings.Index(want, `{"`):] // skip warnings about the source
			counts := regexp.MustCompile(`"rows":(\d+),"shards":(\d+),`)
			n := counts.FindStringSubmatch(got)
			if rows, _ := strconv.Atoi(n[1]); n[2] != strconv.Itoa((rows+6)/7) {
				t.Errorf("%s shards of 7 rows have %d rows", n[2], rows)
			}
			if want = counts.ReplaceAllString(want, n[0]); got != want {
				t.Errorf("before: %s\nafter:  %s", want, got)
			}
		})
	}
}

// pyarrow can read the converted shards, and Hugging Face datasets recognizes their class label and image columns.
func TestConvertOutputIsReadableFromPython(t *testing.T) {
	t.Parallel()
	python := cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3")
	if out, err := exec.Command(python, "-c", "import pyarrow").CombinedOutput(); err != nil {
		t.Skipf("no pyarrow to compare with: %v, %s; SHARDFEED_PYTHON may name a python that has it", err, bytes.TrimSpace(out))
	}
	dir := t.TempDir()
	for _, source := range []string{"testdata/convert.jsonl", "../../internal/storage/testdata/huggingface/images"} {
		mustRun(t, "convert", source, "--rows", "2", "--out", filepath.Join(dir, strings.TrimSuffix(filepath.Base(source), ".jsonl")))
	}
	if out, err := exec.Command(python, "testdata/convert.py", dir).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestFillFlagReplacesMissingValues(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	in, out, env := filepath.Join(dir, "a.csv"), filepath.Join(dir, "out"), []string{"SHARDFEED_CACHE=" + t.TempDir()}
	if err := os.WriteFile(in, []byte("age,city\n1,\n,Rome\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	if _, stderr, status := runShardfeed(t, env, "convert", in, "--out", out, "--fill", "7,city=none"); status != 0 {
		t.Fatal(stderr)
	}
	if got, _, _ := runShardfeed(t, env, "inspect", out); !strings.Contains(strings.Join(strings.Fields(got), " "), "age int64 1 7 city string none Rome") {
		t.Errorf("inspect printed\n%s\nwant the missing age filled with 7 and the missing city with none", got)
	}
	if _, stderr, status := runShardfeed(t, env, "inspect", in, "--fill", "age=9007199254740993"); status == 0 || !strings.Contains(stderr, "cannot be represented exactly") {
		t.Errorf("status %d: %s", status, stderr)
	}
}

func TestIndexCommandBuildsIndexInParts(t *testing.T) {
	t.Parallel()
	dir, env := t.TempDir(), []string{"SHARDFEED_CACHE=" + t.TempDir()}
	data, file := filepath.Join(dir, "a.csv"), filepath.Join(dir, "a.index")
	if err := os.WriteFile(data, []byte("zip\n1\n2\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	for _, c := range [][2]string{{"2/2", "0 <= INDEX < COUNT"}, {"1/2", `"complete":false`}, {"0/2", `"complete":true`}} {
		if out, stderr, _ := runShardfeed(t, env, "index", data, "--out", file, "--types", "zip=string", "--json", "--part", c[0]); !strings.Contains(out+stderr, c[1]) {
			t.Fatalf("--part %s: %s%s", c[0], out, stderr)
		}
	}
	if out, stderr, _ := runShardfeed(t, env, "inspect", file); !strings.Contains(strings.Join(strings.Fields(out), " "), "zip string 1 2") {
		t.Errorf("inspect printed\n%s%s\nwant a string column zip with the values 1 and 2", out, stderr)
	}
}
