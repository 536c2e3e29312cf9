package mapped

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// Records holds the contents of an in-memory table.
type Records struct {
	Name    string           // used in error messages
	Records []ipcfile.Record // at least one; all have the same fields
	Options ipcfile.Options
	Prepare func(*ipcfile.File) error // see Files
	Check   func(file string, columns []ipcfile.Column) error
}

// OpenRecords returns an in-memory table that contains a copy of the rows in r.
func OpenRecords(r Records, opts Options) (*Table, error) {
	var fields []batch.Field
	for _, c := range r.Records[0].Columns {
		fields = append(fields, c.Field)
	}
	if err := checkFields(fields); err != nil {
		return nil, err
	}
	sizes, _ := schema.Sizes(fields)
	for _, record := range r.Records {
		if err := checkColumns(record.Columns, fields, sizes); err != nil {
			return nil, err
		}
	}
	inMemory := func() (*ipcfile.File, error) { return ipcfile.OpenInMemory(r.Name, fields, r.Options, r.Records) }
	files := Files{Names: []string{r.Name}, Indexes: manifest.NewSet(), Prepare: r.Prepare, Check: r.Check, openInMemory: inMemory}
	files.Indexes.ByDir[slashpath.Dir(r.Name)] = nil // prevents a search for a manifest on disk
	opts.InSparse = true
	return Open(context.Background(), files, opts)
}
