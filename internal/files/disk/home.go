package disk

import (
	"os"
	"strings"
)

// WithHome replaces a leading ~ in a path by the home directory. No shell does that for a variable
// from a Dockerfile or from os.environ. A path that exists as it is written stays unchanged.
func WithHome(path string) string {
	home, err := os.UserHomeDir()
	if err != nil || !strings.HasPrefix(path+"/", "~/") {
		return path
	}
	if _, err := os.Lstat(path); err == nil {
		return path
	}
	return home + path[1:]
}

// UserCacheDir is like os.UserCacheDir, but XDG_CACHE_HOME may begin with ~.
func UserCacheDir() (string, error) {
	dir, err := os.UserCacheDir()
	if given := os.Getenv("XDG_CACHE_HOME"); err != nil && WithHome(given) != given {
		return WithHome(given), nil
	}
	return dir, err
}
