package disk

import (
	"os"
	"path/filepath"
	"strings"
)

// ExpandHome replaces a leading ~ in path with the home directory. This is needed for variables set in a Dockerfile
// or through os.environ, which no shell expands. If the literal path exists, it is returned unchanged.
func ExpandHome(path string) string {
	home, err := os.UserHomeDir()
	if err != nil || !strings.HasPrefix(filepath.ToSlash(path)+"/", "~/") {
		return path
	}
	if _, err := os.Lstat(path); err == nil { // opening the expanded path reports other errors
		return path
	}
	return home + path[1:]
}

// UserCacheDir is like os.UserCacheDir, but XDG_CACHE_HOME may begin with ~.
func UserCacheDir() (string, error) {
	dir, err := os.UserCacheDir()
	if given := os.Getenv("XDG_CACHE_HOME"); err != nil && ExpandHome(given) != given {
		return ExpandHome(given), nil
	}
	return dir, err
}
