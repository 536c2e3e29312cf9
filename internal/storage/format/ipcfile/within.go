package ipcfile

import "strings"

// FieldsByPrefix returns the columns whose names start with name and a dot, in schema order. Unlike Fields, it does
// not require recorded paths.
func (f *File) FieldsByPrefix(name string) (columns []string) {
	for _, c := range f.fields {
		if strings.HasPrefix(c.name, name+".") && !c.isHidden {
			columns = append(columns, c.name)
		}
	}
	return columns
}
