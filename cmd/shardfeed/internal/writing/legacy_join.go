package writing

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/output"
)

// unifyLegacySchemas computes a common schema for the tables written by all parts of a job, and rewrites each table
// whose schema differs.
func unifyLegacySchemas(ctx context.Context, a output.Attempt, parts []output.Part) (err error) {
	var all []column
	tables := make([][][]column, len(parts))
	for i, recorded := range parts {
		for _, text := range recorded.Segments {
			var t totals
			if err := unmarshalSaved(recorded.Name, text, &t); err != nil {
				return err
			}
			tables[i] = append(tables[i], t.Columns)
			all, err = mergeSchemas(all, t.Columns)
			if err != nil {
				return inputErrorf("cannot merge the columns of part %d: %v; to rewrite this part, remove %s", i, err, recorded.Name)
			}
		}
	}
	for i := range tables {
		for k, columns := range tables[i] {
			if slices.EqualFunc(columns, all, column.equal) {
				continue
			}
			err := a.Rewrite(i, k, func(from, to string) error { return convertTable(ctx, from, to, all) })
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// convertTable copies the table in srcDir to a new table in dstDir, converting it to the schema given by columns.
func convertTable(ctx context.Context, srcDir, dstDir string, columns []column) error {
	table, err := storage.Open(srcDir, storage.Options{Nulls: true})
	if err != nil {
		return err
	}
	defer table.Close()
	j := Job{Classes: map[string][]string{}} // take the class names from the table, since the driver does not know them
	for _, c := range table.Columns() {
		j.Classes[c.Name] = c.Classes
	}
	w, err := j.newLegacyWriter(dstDir, columns)
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close
	if err := copyTable(ctx, w, srcDir, columns); err != nil {
		return err
	}
	return w.Close()
}
