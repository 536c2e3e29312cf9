package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
)

// mustRun runs the command and returns what it prints.
func mustRun(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command("shardfeed", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("shardfeed %q: %v\n%s", args, err, out)
	}
	return string(out)
}

// A data set has the same digests before and after, in every format.
func TestConvertDigests(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	flags := map[string][]string{
		"../../shards/testdata/huggingface/nulls":        {"--fill", "list=0,pair=0,image=0"}, // it has nulls in lists
		"../../shards/testdata/huggingface/splits/train": nil,
	}
	for _, file := range []string{"../../shards/internal/format/testdata/expected.json", "../../shards/testdata/huggingface/expected.json"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var sets map[string]struct{ Options struct{ Tokens int } }
		if err := json.Unmarshal(text, &sets); err != nil {
			t.Fatal(err)
		}
		for name, set := range sets {
			source := filepath.Join(filepath.Dir(file), name)
			if _, ok := flags[source]; !ok && set.Options.Tokens == 0 {
				flags[source] = nil
			}
		}
	}
	for source, flags := range flags {
		t.Run(filepath.Base(source), func(t *testing.T) {
			t.Parallel()
			out := filepath.Join(t.TempDir(), "out")
			mustRun(t, append([]string{"convert", source, "--out", out, "--rows", "7"}, flags...)...)
			want := mustRun(t, append([]string{"inspect", "--json", "--digest", source}, flags...)...)
			got := mustRun(t, "inspect", "--json", "--digest", out)
			want = want[strings.Index(want, `{"`):] // after warnings about the source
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

// Several processes write the same files as one, even if one was killed, and some run
// twice.
func TestConvertParts(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	dir := t.TempDir()
	source := filepath.Join(dir, "values.jsonl")
	var text []byte
	for i := range 2000 {
		text = fmt.Appendf(text, `{"i": %d, "text": %q}`+"\n", i, strings.Repeat("x", i%50))
	}
	if err := os.WriteFile(source, text, 0o666); err != nil {
		t.Fatal(err)
	}
	for name, flags := range map[string][]string{"plain": {"--size", "4KB"}, "split": {"--rows", "100", "--shuffle", "--split", "test=0.1"}} {
		one, many := filepath.Join(dir, name+"-one"), filepath.Join(dir, name+"-many")
		args := append([]string{"convert", source}, flags...)
		mustRun(t, append(args, "--out", one)...)

		mustRun(t, append(args, "--out", many, "--part", "2/5")...)
		// This is what part 2 leaves if it is killed while it writes its last shard.
		tables := filepath.Join(dir, "."+name+"-many.parts", ".tables", map[string]string{"split": "train"}[name])
		killed := filepath.Join(tables, ".2.tmp-0000abcd")
		if err := os.Rename(filepath.Join(tables, "2"), killed); err != nil {
			t.Fatal(err)
		}
		for file, content := range map[string]string{"part-00003.arrow": "ARROW1", ".lock": ""} {
			if err := os.WriteFile(filepath.Join(killed, file), []byte(content), 0o666); err != nil {
				t.Fatal(err)
			}
		}

		var all errgroup.Group
		for i := range 10 {
			all.Go(func() error {
				out, err := exec.Command("shardfeed", append(args, "--out", many, "--part", fmt.Sprintf("%d/5", i%5))...).CombinedOutput()
				if err != nil {
					return fmt.Errorf("%w: %s", err, out)
				}
				return nil
			})
		}
		if err := all.Wait(); err != nil {
			t.Fatal(err)
		}
		if a, b := filesOf(t, one), filesOf(t, many); a != b {
			t.Errorf("one process has written\n%s\nand several\n%s", a, b)
		}
		if left, _ := filepath.Glob(filepath.Join(dir, ".*")); len(left) > 0 {
			t.Errorf("%v are left", left)
		}
	}
}

// filesOf lists the files of a directory with their content, but not hidden ones.
func filesOf(t *testing.T, dir string) (list string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name()[0] == '.' {
			return err
		}
		content, err := os.ReadFile(path)
		list += fmt.Sprintf("%s %x\n", strings.TrimPrefix(path, dir), sha256.Sum256(content))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// Python's pyarrow reads what convert writes, and datasets finds classes and images.
func TestConvertForPython(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	python := cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3")
	if out, err := exec.Command(python, "-c", "import pyarrow").CombinedOutput(); err != nil {
		t.Skipf("no pyarrow to compare with: %v, %s; SHARDFEED_PYTHON may name a python that has it", err, bytes.TrimSpace(out))
	}
	dir := t.TempDir()
	for _, source := range []string{"testdata/convert.jsonl", "../../shards/testdata/huggingface/images"} {
		mustRun(t, "convert", source, "--rows", "2", "--out", filepath.Join(dir, strings.TrimSuffix(filepath.Base(source), ".jsonl")))
	}
	if out, err := exec.Command(python, "testdata/convert.py", dir).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
