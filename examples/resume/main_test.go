package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

func TestMain(m *testing.M) {
	launch.Init()
	if os.Getenv("RESUME_DIR") != "" { // this process was started as a rank
		main()
		return
	}
	// By default, a process built with -race sleeps for a second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	os.Exit(m.Run())
}

func TestResumeExampleSucceeds(t *testing.T) {
	needs.Unix(t, "ranks that are processes")
	if err := show(); err != nil {
		t.Error(err)
	}
}

// The ranks' sample logs are found even if the directory name contains glob metacharacters.
func TestLogDirectoryWithGlobCharacters(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "run[12]")
	if err := os.Mkdir(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "rank-1-of-2.txt"), []byte("0:7 30 20\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	steps, _, err := visited(dir)
	if got := steps["0:7"]; len(steps) != 1 || len(got) != 2 || got[0] != 20 || got[1] != 30 || err != nil {
		t.Errorf("visited = %v, %v; want map[0:7:[20 30]], nil", steps, err)
	}
}
