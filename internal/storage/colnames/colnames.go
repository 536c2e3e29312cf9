// Package colnames names the columns that a file leaves without a name, or whose name it repeats.
package colnames

import (
	"cmp"
	"fmt"
	"slices"
)

// Distinct returns a copy of names in which no name is empty or repeated. An empty name at index 3 becomes f3, and
// the repeats of a become a.1, a.2 and so on.
//
// The first column with each name keeps that name. So if names contains f3 anywhere, the empty name becomes f3.1.
func Distinct(names []string) []string {
	owners := make(map[string]int, len(names)) // the index of the column that has each name
	for i, name := range slices.Backward(names) {
		owners[name] = i
	}
	distinct, repeats := slices.Clone(names), map[string]int{}
	for i, name := range names {
		if name != "" && owners[name] == i {
			continue
		}
		base := cmp.Or(name, fmt.Sprintf("f%d", i))
		for name = base; ; name = fmt.Sprintf("%s.%d", base, repeats[base]) {
			if _, isTaken := owners[name]; !isTaken {
				break
			}
			repeats[base]++
		}
		owners[name], distinct[i] = i, name
	}
	return distinct
}
