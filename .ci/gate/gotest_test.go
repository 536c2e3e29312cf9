package main

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

// goTestSource returns the source of a Go test that appends its package name to the file $TRACE and then executes
// code. The trace file is outside the module, so it does not affect Go's test cache.
func goTestSource(name, imports, code string) string {
	return fmt.Sprintf(`package %s
import ("os"; "testing"; %s)
func Test(t *testing.T) {
	f, _ := os.OpenFile(os.Getenv("TRACE"), os.O_APPEND|os.O_WRONLY, 0)
	f.WriteString("%[1]s ")
	%[3]s
}`, name, imports, code)
}

func TestOnlyChangedOrFailedGoPackagesAreRerun(t *testing.T) {
	c := newTestRepo(t, map[string]string{
		"go.mod":      "module " + module + "\ngo 1.27\n",
		"a/a_test.go": goTestSource("a", "", `t.Skip("no tool")`),
		"b/b_test.go": goTestSource("b", `"os/exec"`, `if exec.Command("sh", "../script.sh").Run() != nil { t.Error("the script fails") }`),
		"script.sh":   "true",
	})
	tools := t.TempDir()
	t.Setenv("PATH", os.Getenv("PATH")+":"+tools)
	packages, err := listPackages()
	if err != nil {
		t.Fatal(err)
	}
	s := cachedGoTest("go", "go test -vet=off", "./...", packages)
	c.checkContains(c.checkSteps(true, "a b", s), "ok  \t"+module+"/a\t")

	c.writeFile("README.md", "no test reads this")
	c.checkContains(c.checkSteps(true, "", s), "(cached)", "a Test: a_test.go:6: no tool")

	c.writeFile("script.sh", "false") // Go's test cache does not notice this change
	c.checkContains(c.checkSteps(false, "b", s), "the script fails")
	c.checkSteps(false, "b", s)

	c.writeFile("script.sh", "exit 0")
	c.checkSteps(true, "b", s)
	c.writeFile(tools+"/versitygw", "")
	c.checkSteps(true, "a b", s)
}

func TestGoStepInputFiles(t *testing.T) {
	inputs := goInputs("./pinned/cuda/... ./cmd/shardfeed")
	for file, want := range map[string]bool{
		"pinned/cuda/a_test.go":            true,
		"pinned/cuda/internal/a_test.go":   true,
		"cmd/shardfeed/a_test.go":          true,
		"loader/loader.go":                 true,
		"docs/README.md":                   true,
		"python/shardfeed/_version.py":     true,
		"pinned/cudax/a_test.go":           false,
		"cmd/shardfeed/internal/a_test.go": false,
		"python/tests/test_a.py":           false,
	} {
		if inputs(file) != want {
			t.Errorf("%s: want %v", file, want)
		}
	}
}

func TestQuickModeSelectsAffectedPackages(t *testing.T) {
	var packages []goPackage
	for _, name := range []string{"", "/loader", "/internal/storage", "/internal/storage/scan", "/internal/storagetest/media", "/shards/images", "/trainer"} {
		packages = append(packages, goPackage{ImportPath: module + name})
	}
	plain, raced := quickPackages(packages, []string{"internal/storage/scan/scan.go", "trainer/testdata/a.json"})
	if want := []string{"./loader", "./internal/storage", "./internal/storage/scan", "./internal/storagetest/media", "./trainer"}; !slices.Equal(plain, want) {
		t.Errorf("plain: %v, want %v", plain, want)
	}
	if want := []string{"./internal/storage/scan"}; !slices.Equal(raced, want) {
		t.Errorf("with the race detector: %v, want %v", raced, want)
	}
}

func TestQuickModeSelectsObjectStoragePackages(t *testing.T) {
	const source = "internal/storage/source"
	packages := []goPackage{{ImportPath: module + "/" + source}, {ImportPath: module + "/" + source + "/s3"}, {ImportPath: module + "/trainer"}}
	want := []string{"./" + source, "./" + source + "/s3"}
	for _, file := range []string{"/objects.go", "/internal/remote/retry.go", "/s3/list.go"} {
		plain, raced := quickPackages(packages, []string{source + file})
		if !slices.Equal(plain, want) || !slices.Equal(raced, want) {
			t.Errorf("%s: %v, and %v with the race detector, want %v", file, plain, raced, want)
		}
	}
}
