package printable

import (
	"strconv"
	"strings"
)

// List returns names as a list that a user can paste into a program: ["a", "b"].
func List(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}
