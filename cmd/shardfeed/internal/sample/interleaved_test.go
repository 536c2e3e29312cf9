package sample

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestInterleavedWarnsWithoutShardSizes(t *testing.T) {
	log, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	defer func(original *os.File) { os.Stderr = original }(os.Stderr)
	os.Stderr = log
	cmd := Command()
	cmd.SetArgs([]string{"--n=4", "--order=interleaved", "--limit=0"})
	err = cmd.Execute()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(log.Name()); err != nil || !strings.Contains(string(got), "assumes a single shard") {
		t.Errorf("got %q, %v, want a warning about shard sizes", got, err)
	}
}
