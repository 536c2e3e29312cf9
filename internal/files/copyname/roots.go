package copyname

import (
	"path"
	"strings"
)

// Roots removes the trailing elements that the paths of a directory and its copy share, but keeps their common parent.
// For example, oak/young/ and oak_old/young/ give oak/ and oak_old/. Each path is empty or ends in a slash.
func Roots(original, copied string) (originalRoot, copyRoot string) {
	for !strings.HasPrefix(copied, original) && !strings.HasPrefix(original, copied) && path.Base(original) == path.Base(copied) {
		original, _ = path.Split(strings.TrimSuffix(original, "/"))
		copied, _ = path.Split(strings.TrimSuffix(copied, "/"))
	}
	return original, copied
}
