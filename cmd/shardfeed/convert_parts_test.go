package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
)

// Splitting a conversion across processes with --part produces the same files as a single process, even if an earlier
// attempt was killed and each part is run twice concurrently.
func TestConvertInPartsMatchesSingleProcess(t *testing.T) {
	t.Parallel()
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
		// Simulate part 2 being killed while it writes its last shard.
		part := filepath.Join(dir, "."+name+"-many.parts", "2")
		killed := filepath.Join(part, "0", ".table.tmp-0000abcd")
		err := errors.Join(
			os.Rename(filepath.Join(part, "0", "table"), killed),
			os.Remove(filepath.Join(part, "0", "shard.json")),
			os.Remove(filepath.Join(part, "part.json")),
		)
		if err != nil {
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
		if a, b := listFileHashes(t, one), listFileHashes(t, many); a != b {
			t.Errorf("a single process wrote\n%s\nbut the --part processes wrote\n%s", a, b)
		}
		if left, _ := filepath.Glob(filepath.Join(dir, ".*")); len(left) > 0 {
			t.Errorf("temporary files were left behind: %v", left)
		}
	}
}

// listFileHashes returns one line for each non-hidden file under dir, with the file's relative path and SHA-256 hash.
func listFileHashes(t *testing.T, dir string) (list string) {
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
