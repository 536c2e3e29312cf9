package format

import (
	"errors"
	"strings"
)

// Plan specifies how JSON with an irregular structure is mapped to columns.
//
// Most JSON is read in a single pass, without a plan. That pass fails with ErrIrregular if it encounters mixed types,
// objects used as maps, or numbers that would be rounded. json.NewPlan then scans the whole dataset, so that the
// columns do not depend on how the rows are divided among files.
type Plan struct {
	JSON     map[string]bool   `json:"json,omitempty"`     // the paths of the members that are kept as JSON text; see PathEnd
	Unsigned map[string]bool   `json:"unsigned,omitempty"` // the paths of the members that are read as uint64
	Only     map[string]bool   `json:"only,omitempty"`     // the columns to read (true) and their enclosing objects; nil for all
	First    string            `json:"first,omitempty"`    // the column to create for rows that contain no values
	Nulls    bool              `json:"nulls,omitempty"`    // whether all values are null, in which case nulls create columns
	Notes    map[string]string `json:"notes,omitempty"`    // the warning to issue when a member is read, by path
}

var (
	// ErrIrregular marks errors that can be avoided by reading with a Plan.
	ErrIrregular = errors.New("the JSON rows have different keys or value types, " +
		"so the columns cannot be inferred without scanning the data first")
	// ErrInColumn marks errors that can be avoided with a Plan that excludes the affected column.
	ErrInColumn = errors.New("the JSON data is malformed, is nested too deeply, or has too many keys")
)

// IsInsideJSON reports whether column is nested within a member that p keeps as JSON text.
func (p *Plan) IsInsideJSON(column string) bool {
	for path := range p.JSON {
		if strings.HasPrefix(column, strings.ReplaceAll(path, PathEnd, ".")) {
			return true
		}
	}
	return false
}

// PathEnd terminates each name in the path of a JSON member.
const PathEnd = "\x00"
