package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFillFlag(t *testing.T) {
	dir := t.TempDir()
	in, out, env := filepath.Join(dir, "a.csv"), filepath.Join(dir, "out"), []string{"SHARDFEED_CACHE=" + t.TempDir()}
	if err := os.WriteFile(in, []byte("age,city\n1,\n,Rome\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	if _, stderr, status := shardfeed(t, env, "convert", in, "--out", out, "--fill", "7,city=none"); status != 0 {
		t.Fatal(stderr)
	}
	if got, _, _ := shardfeed(t, env, "inspect", out); !strings.Contains(strings.Join(strings.Fields(got), " "), "age int64 1 7 city string none Rome") {
		t.Error(got)
	}
	if _, stderr, status := shardfeed(t, env, "inspect", in, "--fill", "age=9007199254740993"); status == 0 || !strings.Contains(stderr, "rounded") {
		t.Errorf("status %d: %s", status, stderr)
	}
}
