package format

import (
	"errors"
	"strings"
)

// Plan says how irregular JSON becomes columns.
//
// Most JSON is read once, without a plan. Reading fails with ErrIrregular if it meets
// mixed types, objects used as maps, or numbers that it would round. json.NewPlan then looks at the
// whole data set, so the columns don't depend on how the rows are divided among files.
type Plan struct {
	JSON     map[string]bool   `json:"json,omitempty"`     // the paths of the members that stay JSON: see PathEnd
	Unsigned map[string]bool   `json:"unsigned,omitempty"` // the paths of the members that are uint64
	Only     map[string]bool   `json:"only,omitempty"`     // the columns to read (true) and the objects around them; nil for all
	First    string            `json:"first,omitempty"`    // a column for rows without any value
	Nulls    bool              `json:"nulls,omitempty"`    // whether all values are null, and still make columns
	Notes    map[string]string `json:"notes,omitempty"`    // warnings for those who read a member, by path
}

var (
	// ErrIrregular marks the errors that a Plan avoids.
	ErrIrregular = errors.New("the JSON rows have different keys or value types, " +
		"so the columns cannot be inferred without scanning the data first")
	// ErrInColumn marks the errors that a Plan for other columns avoids.
	ErrInColumn = errors.New("the JSON data is malformed, is nested too deeply, or has too many keys")
)

// Hides reports whether a column is in a member that stays JSON.
func (p *Plan) Hides(column string) bool {
	for path := range p.JSON {
		if strings.HasPrefix(column, strings.ReplaceAll(path, PathEnd, ".")) {
			return true
		}
	}
	return false
}

// PathEnd follows each name in the path of a JSON member.
const PathEnd = "\x00"
