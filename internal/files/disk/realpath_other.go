//go:build !windows

package disk

import (
	"os"
	"path/filepath"
)

// RealPath returns the absolute path of a file, without any links.
func RealPath(name string) (string, error) {
	resolved, err := filepath.EvalSymlinks(name)
	if err != nil || filepath.IsAbs(resolved) {
		return resolved, err
	}
	workDir, err := os.Getwd()
	if err == nil {
		workDir, err = filepath.EvalSymlinks(workDir)
	}
	return filepath.Join(workDir, resolved), err
}
