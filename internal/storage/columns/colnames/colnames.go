// Package colnames names the columns that a file leaves without a name, or whose name it repeats.
package colnames

import (
	"fmt"
	"slices"
)

// Distinct returns a copy of names in which no name is empty or repeated. An empty name at index 3 becomes f3, and
// the repeats of a become a.1, a.2 and so on.
//
// The first column with each name keeps that name. So if names contains f3 anywhere, the empty name becomes
// "Unnamed: 3", as in pandas. The name f3.1 is avoided, because up to v0.12.0 it selected the column called f3.
func Distinct(names []string) []string {
	owners := make(map[string]int, len(names)) // the index of the column that has each name
	for i, name := range slices.Backward(names) {
		owners[name] = i
	}
	isTaken := func(name string) bool {
		_, ok := owners[name]
		return ok
	}
	distinct, repeats := slices.Clone(names), map[string]int{}
	for i, base := range names {
		if base == "" {
			if base = fmt.Sprintf("f%d", i); isTaken(base) {
				base = fmt.Sprintf("Unnamed: %d", i)
			}
		} else if owners[base] == i {
			continue
		}
		name := base
		for isTaken(name) {
			repeats[base]++
			name = fmt.Sprintf("%s.%d", base, repeats[base])
		}
		owners[name], distinct[i] = i, name
	}
	return distinct
}

// IndexLevels returns how many of the first columns are the index of a pandas DataFrame, which is written without names.
func IndexLevels(names []string) int {
	return max(0, slices.IndexFunc(names, func(name string) bool { return name != "" }))
}
