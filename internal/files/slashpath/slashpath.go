// Package slashpath manipulates local paths that have forward slashes on every system.
//
// A file's name decides its position in a dataset, its label and its partition values, and it is stored in indexes
// and checkpoints. With backslashes, all of these would differ on Windows. So [Normalize] converts each path that a
// user supplies, and functions such as [Join] replace their namesakes in path/filepath, which would restore the
// backslashes. Unlike package path, they understand drive letters and UNC paths. Windows accepts the results.
//
// On other systems, Normalize changes nothing, and those functions equal the ones in path/filepath.
package slashpath

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// Normalize returns the path or glob pattern name with forward slashes. The result is either absolute or relative to
// the working directory. name must not be a URL.
func Normalize(name string) string {
	if runtime.GOOS != "windows" {
		return name
	}
	typed := name
	name = filepath.ToSlash(name)
	// Go needs no prefix for long paths, and its question mark would look like a wildcard.
	if rest, ok := strings.CutPrefix(name, "//?/"); ok {
		switch {
		case len(filepath.VolumeName(rest)) == len("C:"):
			return rest
		case strings.HasPrefix(strings.ToUpper(rest), "UNC/"):
			return "//" + rest[len("UNC/"):]
		}
		return "//./" + rest
	}
	if filepath.IsAbs(name) {
		return name
	}
	// C:data is relative to the working directory of drive C, and /data is on the current drive.
	start := filepath.VolumeName(name)
	if start == "" && strings.HasPrefix(name, "/") {
		start = typed[:1] // Wine resolves / and \ differently
	}
	if start == "" {
		return name
	}
	dir, err := Abs(start)
	if err != nil {
		return name
	}
	return strings.TrimSuffix(dir, "/") + "/" + name[len(start):]
}

// Resolve returns name if it is absolute, and otherwise its path from the directory dir. Unlike Join, it does not
// simplify "link/..", which would change the meaning of the path.
func Resolve(dir, name string) string {
	if filepath.IsAbs(name) || name != "" && os.IsPathSeparator(name[0]) {
		return name
	}
	return filepath.ToSlash(dir) + "/" + name
}

// Clean is like filepath.Clean.
func Clean(name string) string { return filepath.ToSlash(filepath.Clean(name)) }

// Dir is like filepath.Dir.
func Dir(name string) string { return filepath.ToSlash(filepath.Dir(name)) }

// Join is like filepath.Join.
func Join(elements ...string) string { return filepath.ToSlash(filepath.Join(elements...)) }

// Abs is like filepath.Abs.
func Abs(name string) (string, error) {
	name, err := filepath.Abs(name)
	return filepath.ToSlash(name), err
}

// Rel is like filepath.Rel.
func Rel(base, target string) (string, error) {
	name, err := filepath.Rel(base, target)
	return filepath.ToSlash(name), err
}
