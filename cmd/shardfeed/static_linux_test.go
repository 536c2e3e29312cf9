package main

import (
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// Building with -tags static produces a statically linked binary that does not need a C library.
func TestStaticTagBuildsStaticBinary(t *testing.T) {
	long.Test(t)
	t.Parallel()
	if testing.Short() {
		t.Skip("it builds a program, in which the race detector sees nothing")
	}
	program := filepath.Join(t.TempDir(), "shardfeed")
	build := exec.Command("go", "build", "-tags", "static", "-buildvcs=false", "-ldflags=-s -w", "-o", program, ".")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	f, err := elf.Open(program)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	libraries, err := f.ImportedLibraries()
	if err != nil || len(libraries) > 0 || f.Section(".interp") != nil {
		t.Errorf("the program is not static: it needs %v, %v", libraries, err)
	}
	out, err := exec.Command(program, "doctor").CombinedOutput()
	if err != nil || !strings.Contains(strings.Join(strings.Fields(string(out)), " "), "without the static and noopenblas tags") {
		t.Errorf("doctor: %v\n%s", err, out)
	}
}

// The noopenblas build tag, which earlier releases used, must select the same files as the static tag.
func TestNoOpenBLASTagIsAliasForStatic(t *testing.T) {
	long.Test(t)
	t.Parallel()
	files := func(tag string) string {
		out, err := exec.Command("go", "list", "-deps", "-tags", tag, "-f", "{{.ImportPath}} {{.GoFiles}}", ".").Output()
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
	if files("static") != files("noopenblas") {
		t.Error("the tags static and noopenblas choose different files: name both in each build constraint")
	}
}
