package ipcfile

import "strings"

// Within returns the columns that are named like fields of a struct or an object, in order. Unlike
// Fields, it needs no paths.
func (f *File) Within(name string) (columns []string) {
	for _, c := range f.fields {
		if strings.HasPrefix(c.name, name+".") && !c.extra {
			columns = append(columns, c.name)
		}
	}
	return columns
}
