package nvidia

import (
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// NCCL returns the library names and paths to try when loading NCCL, in order of preference.
func NCCL() []string { return libraryCandidates("SHARDFEED_NCCL", "libnccl.so.2", "libnccl.so") }

// CuBLAS returns the library names and paths to try when loading cuBLAS, in order of preference.
func CuBLAS() []string {
	return libraryCandidates(cuBLASVariable, "libcublas.so.12", "libcublas.so.13", "libcublas.so.11")
}

// CuDNN returns the library names and paths to try when loading cuDNN, in order of preference.
func CuDNN() []string { return libraryCandidates(cuDNNVariable, "libcudnn.so.9") }

// libraryDirs lists glob patterns for library directories, relative to a search root. Each pip package for CUDA 12
// has a separate directory, such as nvidia/cublas, while most packages for CUDA 13 share nvidia/cu13. conda uses lib.
var libraryDirs = []string{"nvidia/*/lib", "lib*/python3*/*-packages/nvidia/*/lib", "lib"}

// libraryCandidates returns the names and paths to try when loading a library. If the environment variable envVar is
// set, its value is the only candidate. Otherwise the bare names come first, for the dynamic linker to resolve,
// followed by matching files installed by pip or conda.
func libraryCandidates(envVar string, names ...string) []string {
	if given := disk.ExpandHome(os.Getenv(envVar)); given != "" {
		return []string{given}
	}
	found := slices.Clone(names)
	for _, root := range searchRoots() {
		for _, folder := range libraryDirs {
			for _, name := range names {
				matches, _ := fs.Glob(os.DirFS(root), path.Join(folder, name)) // the patterns are valid
				for _, match := range matches {
					if file := filepath.Join(root, match); !slices.Contains(found, file) {
						found = append(found, file)
					}
				}
			}
		}
	}
	return found
}

// searchRoots returns the Python environments and package directories to search for libraries, most specific first.
func searchRoots() []string {
	list := []string{os.Getenv("VIRTUAL_ENV")}
	program, _ := os.Executable() // empty on error
	for dir := program; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if name := filepath.Base(dir); name == "site-packages" || name == "dist-packages" {
			list = append(list, dir) // the executable was installed from a wheel
		}
	}
	list = append(list, os.Getenv("CONDA_PREFIX"))
	list = append(list, filepath.SplitList(os.Getenv("PYTHONPATH"))...)
	if python, err := exec.LookPath("python3"); err == nil {
		list = append(list, filepath.Join(python, "../..")) // containers set PATH without activating an environment
	}
	list = append(list, disk.ExpandHome("~/.local"), "/usr/local")
	// A relative path would load code from whichever folder the program is started in.
	return slices.DeleteFunc(list, func(root string) bool { return !filepath.IsAbs(root) })
}
