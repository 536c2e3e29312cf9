//go:build !race

package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A file that doesn't fit in memory may be intact, so verify fails without calling it bad.
func TestVerifyExplainsLackOfMemory(t *testing.T) {
	t.Parallel()
	const size = 1000 << 20
	var header bytes.Buffer
	name := filepath.Join(t.TempDir(), "scans.tar")
	err := tar.NewWriter(&header).WriteHeader(&tar.Header{Name: "7.bin", Size: size})
	if err := errors.Join(err, os.WriteFile(name, header.Bytes(), 0o600), os.Truncate(name, size+3*512)); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sh", "-c", `ulimit -v 2600000; exec shardfeed verify "$0"`, name)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	err = cmd.Run()
	for _, want := range []string{"found 0 bad files, and could not check 1 file", "scans.tar", "MiB of memory is needed"} {
		if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(stderr.String(), want) {
			t.Errorf("got %v and %q, want exit status 1 and %q", err, stderr.String(), want)
		}
	}
}
