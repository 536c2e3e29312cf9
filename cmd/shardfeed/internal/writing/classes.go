package writing

// classNames says whether the numbers of a column are still those of classes, after a transform.
type classNames struct {
	// ClassesOf names the column of the source whose numbers the transform has passed on in all rows.
	ClassesOf string `json:"classes_of,omitempty"`
	// Recoded is set if it has done so only in some rows. The names would be wrong for the others.
	Recoded bool `json:"recoded,omitempty"`
}

// with returns what holds for the rows of both.
func (c classNames) with(other classNames) classNames {
	if c == other {
		return c
	}
	return classNames{Recoded: true}
}

// classesOf returns the class names of some columns.
func (j Job) classesOf(columns []column) map[string][]string {
	classes := map[string][]string{}
	for _, c := range columns {
		names := j.Classes[c.Name]
		if names == nil && c.ClassesOf != "" {
			names = j.SourceClasses[c.ClassesOf]
		}
		if names != nil && !c.Recoded {
			classes[c.Name] = names
		}
	}
	return classes
}
