//go:build unix

package disk

import (
	"os"
	"testing"
)

func TestExpandHome(t *testing.T) {
	t.Setenv("HOME", "/home/me")
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("~/checkpoints", 0o777); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{"": "", "~/cache": "/home/me/cache", "~cache": "~cache", "a/~/b": "a/~/b", "~/checkpoints": "~/checkpoints"} {
		if got := ExpandHome(path); got != want {
			t.Errorf("ExpandHome(%q) = %q, want %q", path, got, want)
		}
	}
}
