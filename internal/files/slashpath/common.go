package slashpath

import (
	"path"
	"strings"
)

// CommonDir returns the deepest directory that contains all paths. The result is empty or ends in a slash.
func CommonDir(paths []string) (dir string) {
	for i, p := range paths {
		if i > 0 && strings.HasPrefix(p, dir) {
			continue
		} else if i > 0 {
			p = p[:CommonPrefixLen(dir, p)]
		}
		dir, _ = path.Split(p)
	}
	return dir
}

// CommonPrefixLen returns the number of leading bytes that a and b share.
func CommonPrefixLen(a, b string) (n int) {
	for n+8 <= min(len(a), len(b)) && a[n:][:8] == b[n:][:8] {
		n += 8
	}
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}
