package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// ignoredVariables matches the environment variables that are excluded from the machine fingerprint, because they
// vary between terminals without affecting any test. The CI variable only turns skips into failures.
var ignoredVariables = regexp.MustCompile(`^(_|CI|OLDPWD|PWD|SHLVL|STY|WINDOW|WINDOWID|GPG_TTY|` +
	`(SSH|TMUX|TERM_SESSION|ITERM|VSCODE|XDG_SESSION|GNOME_TERMINAL|KITTY|DBUS)\w*)=`)

// newMachineFingerprinter returns a function that hashes everything outside the repository that a CI step may depend
// on: environment variables, the operating system, the Go toolchain, programs in PATH, shared libraries, Python
// packages, and downloaded files. Installing a missing tool changes the hash, so the tests that were skipped without
// it then run.
func newMachineFingerprinter(python, cache string) func() string {
	// Errors are ignored: the empty output of a missing program is a valid part of the fingerprint.
	system, _ := commandOutput("uname", "-srm")
	golang, _ := commandOutput("go", "env", "GOVERSION", "GOOS", "GOARCH", "GOAMD64", "GOARM64", "GOEXPERIMENT", "GOWORK", "CGO_ENABLED", "CC")
	importPath, _ := commandOutput(python, "-c", "import os, sys; print(os.pathsep.join(sys.path[1:]))")
	home := os.Getenv("HOME")
	hub := cmp.Or(os.Getenv("HF_HOME"), filepath.Join(cacheHome(), "huggingface"))
	patterns := []string{
		python,
		"/etc/ld.so.cache",
		cache + "/numpy/*/*",
		cmp.Or(os.Getenv("HF_HUB_CACHE"), hub+"/hub") + "/*/snapshots/*/*",
		cmp.Or(os.Getenv("PYENV_ROOT"), home+"/.pyenv") + "/versions/*/bin/python",
	}
	for _, folders := range []string{os.Getenv("PATH"), os.Getenv("LD_LIBRARY_PATH"), importPath} {
		for _, folder := range filepath.SplitList(folders) {
			if filepath.IsAbs(folder) {
				patterns = append(patterns, folder+"/*")
			}
		}
	}
	return func() string {
		facts := []string{system, golang, fmt.Sprint(os.Getuid())}
		for _, pattern := range patterns {
			facts = append(facts, describeFiles(pattern)...)
		}
		for _, variable := range slices.Sorted(slices.Values(os.Environ())) {
			if ignoredVariables.MatchString(variable) {
				continue
			}
			facts = append(facts, variable)
			// SHARDFEED_* variables, such as SHARDFEED_CORPUS, may point to test data.
			if name, value, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "SHARDFEED_") && !strings.HasSuffix(name, "_CACHE") {
				facts = append(facts, describeTrees(value)...)
			}
		}
		return hash(facts...)
	}
}

// describeFiles returns one string for each path that matches the glob pattern. A file is described by its path, size
// and modification time, and a directory only by its path. That is enough to detect an upgraded Python package,
// because the name of its metadata directory includes the version.
func describeFiles(pattern string) (descriptions []string) {
	paths, _ := filepath.Glob(pattern)
	for _, path := range paths {
		name := filepath.Base(path)
		if strings.HasPrefix(name, "shardfeed") || name == "__pycache__" { // the gate itself writes these
			continue
		}
		if info, err := os.Stat(path); err == nil {
			descriptions = append(descriptions, describeFile(path, info))
		}
	}
	return descriptions
}

// describeTrees returns the result of describeFile for each path that matches the glob pattern, and recursively for
// the contents of matching directories.
func describeTrees(pattern string) (descriptions []string) {
	roots, _ := filepath.Glob(pattern)
	for _, root := range roots {
		root, _ = filepath.EvalSymlinks(root)
		filepath.WalkDir(root, func(path string, _ fs.DirEntry, _ error) error {
			if info, err := os.Stat(path); err == nil {
				descriptions = append(descriptions, describeFile(path, info))
			}
			return nil
		})
	}
	return descriptions
}

func describeFile(path string, info fs.FileInfo) string {
	if info.IsDir() {
		return path
	}
	return fmt.Sprint(path, " ", info.Size(), " ", info.ModTime().UnixNano())
}
