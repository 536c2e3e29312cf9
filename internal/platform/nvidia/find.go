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

// NCCL returns the names and paths under which to try NCCL, in order.
func NCCL() []string { return candidates("SHARDFEED_NCCL", "libnccl.so.2", "libnccl.so") }

// CuBLAS returns the names and paths under which to try cuBLAS, in order.
func CuBLAS() []string {
	return candidates("SHARDFEED_CUBLAS", "libcublas.so.12", "libcublas.so.13", "libcublas.so.11")
}

// folders are the places of libraries below a root. pip's packages for CUDA 12 have a folder each,
// such as nvidia/cublas, and most of those for CUDA 13 share nvidia/cu13. conda uses lib.
var folders = []string{"nvidia/*/lib", "lib*/python3*/*-packages/nvidia/*/lib", "lib"}

// candidates returns only the variable's path if it is set. Otherwise the names come first, for the
// dynamic linker to search, and then the files that pip and conda have installed.
func candidates(variable string, names ...string) []string {
	if given := disk.WithHome(os.Getenv(variable)); given != "" {
		return []string{given}
	}
	found := slices.Clone(names)
	for _, root := range roots() {
		for _, folder := range folders {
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

// roots returns Python's environments and folders of packages, the most specific first.
func roots() []string {
	list := []string{os.Getenv("VIRTUAL_ENV")}
	program, _ := os.Executable() // after an error it is empty
	for dir := program; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if name := filepath.Base(dir); name == "site-packages" || name == "dist-packages" {
			list = append(list, dir) // the program comes from a wheel
		}
	}
	list = append(list, os.Getenv("CONDA_PREFIX"))
	list = append(list, filepath.SplitList(os.Getenv("PYTHONPATH"))...)
	if python, err := exec.LookPath("python3"); err == nil {
		list = append(list, filepath.Join(python, "../..")) // containers set PATH, and activate nothing
	}
	list = append(list, disk.WithHome("~/.local"), "/usr/local")
	// A relative path would load code from whichever folder the program is started in.
	return slices.DeleteFunc(list, func(root string) bool { return !filepath.IsAbs(root) })
}
