//go:build unix

package testenv

import (
	"os"
	"path/filepath"
	"syscall"
)

// resetFileSettings sets the usual umask, and gives temporary directories the names that the kernel reports for them:
// without symbolic links or a trailing slash.
func resetFileSettings() {
	syscall.Umask(0o022)
	for name, dir := range map[string]string{"TMPDIR": os.TempDir(), "GOTMPDIR": os.Getenv("GOTMPDIR")} {
		if resolved, err := filepath.EvalSymlinks(dir); err == nil && dir != "" && resolved != dir {
			os.Setenv(name, resolved)
		}
	}
}
