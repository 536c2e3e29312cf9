//go:build linux

package nvidia

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const library = "libofatest.so.2"

func touch(t *testing.T, path string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, nil, 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestLibrarySearchCoversPythonEnvironments(t *testing.T) {
	for _, c := range []struct{ name, variable, value, folder string }{
		{"venv", "VIRTUAL_ENV", "", "lib/python3.11/site-packages/nvidia/nccl/lib"},
		{"CUDA 13", "VIRTUAL_ENV", "", "lib64/python3.14t/site-packages/nvidia/cu13/lib"},
		{"conda", "CONDA_PREFIX", "", "lib"},
		{"pip in conda", "CONDA_PREFIX", "", "lib/python3.9/site-packages/nvidia/cublas/lib"},
		{"pip --user", "HOME", "", ".local/lib/python3.12/site-packages/nvidia/nccl/lib"},
		{"pip --target", "PYTHONPATH", "", "nvidia/nccl/lib"},
		{"not activated", "PATH", "bin", "lib/python3.12/dist-packages/nvidia/nccl/lib"},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := filepath.Join(t.TempDir(), "env [1]")
			touch(t, filepath.Join(root, "bin/python3"))
			file := touch(t, filepath.Join(root, c.folder, library))
			t.Setenv(c.variable, filepath.Join(root, c.value))
			if got, want := libraryCandidates("TEST_LIBRARY", library), []string{library, file}; !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
			t.Setenv("TEST_LIBRARY", "/given")
			if got := libraryCandidates("TEST_LIBRARY", library); !slices.Equal(got, []string{"/given"}) {
				t.Errorf("with TEST_LIBRARY set, got %q, want only /given", got)
			}
		})
	}
}

func TestLibrarySearchSkipsWorkingDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	touch(t, "lib/"+library)
	t.Setenv("PYTHONPATH", ":.")
	if got := libraryCandidates("TEST_LIBRARY", library); len(got) != 1 {
		t.Errorf("got candidates %q, want only the library name", got)
	}
}
