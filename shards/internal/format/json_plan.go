package format

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Plan says how irregular JSON becomes columns.
//
// Most JSON is read in one pass, without a plan. That pass fails with ErrIrregular if it meets
// mixed types, objects used as maps, or numbers that it would round. NewPlan then looks at the
// whole data set, so the columns don't depend on how the rows are divided among files.
type Plan struct {
	JSON     map[string]bool   `json:"json,omitempty"`     // the paths of the members that stay JSON: see member.path
	Unsigned map[string]bool   `json:"unsigned,omitempty"` // the paths of the members that are uint64
	Only     map[string]bool   `json:"only,omitempty"`     // the columns to read (true) and the objects around them; nil for all
	First    string            `json:"first,omitempty"`    // a column for rows without any value
	Nulls    bool              `json:"nulls,omitempty"`    // whether all values are null, and still make columns
	Notes    map[string]string `json:"notes,omitempty"`    // warnings for those who read a member, by path
}

// addNote adds a note, unless it is "".
func (p *Plan) addNote(path, note string) {
	if note == "" {
		return
	}
	if p.Notes == nil {
		p.Notes = map[string]string{}
	}
	p.Notes[path] = note
}

var (
	// ErrIrregular marks the errors that a Plan avoids.
	ErrIrregular = errors.New("the JSON is irregular")
	// ErrInColumn marks the errors that a Plan for other columns avoids.
	ErrInColumn = errors.New("a column can't be read")
	// errPlan is ErrIrregular for a good row, which must not be skipped.
	errPlan = mark(ErrIrregular, errType)
)

// marked is an error that also matches another one.
type marked struct {
	error
	as error
}

func (m *marked) Unwrap() []error { return []error{m.error, m.as} }

func mark(err, as error) error {
	if err == nil {
		return nil
	}
	return &marked{err, as}
}

type planKey struct{}

// WithPlan returns a context in which JSON is read by a plan. If p is nil, Regularity
// checks columns in it.
func WithPlan(ctx context.Context, p *Plan) context.Context {
	return context.WithValue(ctx, planKey{}, p)
}

// HasJSON reports whether some files of the format may have JSON that becomes columns.
func (f *Format) HasJSON(files []source.File) bool {
	return f.Name == "jsonl" || f.Name == "webdataset" || f.Name == "mds" ||
		slices.ContainsFunc(files, func(file source.File) bool { return strings.HasSuffix(file.Name, "metadata.jsonl") })
}

// Hides reports whether a column lies in a member that stays JSON.
func (p *Plan) Hides(column string) bool {
	for path := range p.JSON {
		if strings.HasPrefix(column, strings.ReplaceAll(path, pathEnd, ".")) {
			return true
		}
	}
	return false
}

// manyColumns is the number of columns above which some may be the keys of a map.
const manyColumns = 100

// Regularity returns a function to call with the columns of one block of rows after the other.
// It fails with ErrIrregular if they need a plan and ctx has none.
func Regularity(ctx context.Context) func([]Column) error {
	p, active := ctx.Value(planKey{}).(*Plan)
	all := names{columns: map[string]Column{}, objects: map[string]bool{}}
	return func(columns []Column) error {
		if !active || p != nil || len(columns) == 0 {
			return nil
		}
		before := len(all.columns)
		if !all.add(columns) {
			return errPlan
		}
		many, differ := len(all.columns) > manyColumns, before > 0 && min(before, len(columns)) < len(all.columns)
		for _, c := range columns {
			if many && (differ || slices.Contains(c.Null, true)) || changesIn(c, all.columns[c.Name]) {
				return errPlan
			}
		}
		return nil
	}
}

// changesIn reports whether another type would change a number of c.
func changesIn(c, to Column) bool {
	switch {
	case c.Kind != ipcfile.Number || len(c.Data) == 0:
		return false
	case c.Type == batch.Int64 && to.Type == batch.Float64:
		return slices.ContainsFunc(batch.Append[int64](nil, c.Column), floatRounds)
	case c.Type == batch.Float64 && to.Kind == ipcfile.JSON:
		return slices.ContainsFunc(batch.Append[float64](nil, c.Column), func(f float64) bool { return math.IsNaN(f) || math.IsInf(f, 0) })
	}
	return false
}

// floatRounds reports whether float64 lacks an integer.
func floatRounds(i int64) bool { return float64(i) >= 1<<63 || int64(float64(i)) != i }

// tooManyNames returns the error for rows whose own keys are data.
func tooManyNames(count string) error {
	return mark(fmt.Errorf("the rows have %s: name the columns to read in Options.Columns, or move keys that are data into a nested object", count), ErrInColumn)
}

// onlyColumns returns Plan.Only for some columns.
func onlyColumns(columns []string) map[string]bool {
	if len(columns) == 0 {
		return nil
	}
	only := map[string]bool{}
	for _, name := range columns {
		only[name] = true
		for i := range len(name) {
			if name[i] == '.' && !only[name[:i]] {
				only[name[:i]] = false
			}
		}
	}
	return only
}
