package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestIndexCommand(t *testing.T) {
	dir, env := t.TempDir(), []string{"SHARDFEED_CACHE=" + t.TempDir()}
	data, file := filepath.Join(dir, "a.csv"), filepath.Join(dir, "a.index")
	if err := os.WriteFile(data, []byte("zip\n1\n2\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	for _, c := range [][2]string{{"2/2", "from 0/8 to 7/8"}, {"1/2", `"complete":false`}, {"0/2", `"complete":true`}} {
		if out, stderr, _ := shardfeed(t, env, "index", data, "--out", file, "--types", "zip=string", "--json", "--part", c[0]); !strings.Contains(out+stderr, c[1]) {
			t.Fatalf("--part %s: %s%s", c[0], out, stderr)
		}
	}
	if out, stderr, _ := shardfeed(t, env, "inspect", file); !strings.Contains(strings.Join(strings.Fields(out), " "), "zip string 1 2") {
		t.Error(out, stderr)
	}
}
