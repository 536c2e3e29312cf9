package writing

import "slices"

// classNames says whether a column still has the class numbers of the source after a transform. Only then
// does it get the source's class names.
type classNames struct {
	// ClassesOf names the column of the source whose numbers the transform has left unchanged in all rows.
	ClassesOf string `json:"classes_of,omitempty"`
	// Recoded is set if it has done so only in some rows. The names would be wrong for the others.
	Recoded bool `json:"recoded,omitempty"`
	// Names is set in the record of a finished table. The join needs it for tables that had only nulls.
	Names []string `json:"class_names,omitempty"`
}

// with combines the classNames of two sets of rows.
func (c classNames) with(other classNames) classNames {
	if c.ClassesOf != other.ClassesOf || c.Recoded != other.Recoded {
		return classNames{Recoded: true}
	}
	return c
}

// withClassNames returns a copy of some columns, with their Names.
func (j Job) withClassNames(columns []column) []column {
	columns = slices.Clone(columns)
	for i, c := range columns {
		if c.ClassesOf != "" && c.Names == nil {
			columns[i].Names = j.SourceClasses[c.ClassesOf]
		}
	}
	return columns
}

// classesOf returns the class names of some columns.
func (j Job) classesOf(columns []column) map[string][]string {
	classes := map[string][]string{}
	for _, c := range j.withClassNames(columns) {
		names := j.Classes[c.Name]
		if c.Names != nil {
			names = c.Names
		}
		if names != nil && !c.Recoded {
			classes[c.Name] = names
		}
	}
	return classes
}
