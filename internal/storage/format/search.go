package format

import (
	"context"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// FindText returns the first text that match accepts in the columns opts.Wanted of files, or "" if there is none in about
// maxRows rows. It leaves a file whose first rows have no text in those columns, and gives up after a few such files.
// It skips bad rows.
func (f *Format) FindText(ctx context.Context, files []source.File, opts Options, maxRows int, match func(string) bool) (found string, err error) {
	const maxFilesWithoutText = 4
	plan, hasText := &Plan{Only: map[string]bool{}, First: opts.Wanted[0]}, false // other JSON keys may be irregular
	for _, name := range opts.Wanted {
		plan.Only[name] = true
	}
	search := func(columns []Column) error {
		i := slices.IndexFunc(columns, func(c Column) bool { return plan.Only[c.Name] && c.Kind == ipcfile.Text })
		for row := 0; i >= 0 && row < columns[i].Rows && found == ""; row++ {
			if text := string(columns[i].Row(row).Data); match(text) {
				found = text
			}
		}
		hasText, maxRows = hasText || i >= 0, maxRows-columns[0].Rows
		if found != "" || !hasText || maxRows <= 0 {
			return errSearchComplete
		}
		return nil
	}
	var parts []Part
	for i, withoutText := 0, 0; i < len(files) && err == nil; i++ {
		hasText = false
		parts, err = f.Parts(ctx, note.Discard, &Set{Files: files[i : i+1], Options: opts, Mode: Mode{Plan: plan, Skip: func(*RowError) error { return nil }}})
		for k := 0; k < len(parts) && err == nil; k++ {
			for err = ErrAgain; errors.Is(err, ErrAgain); {
				err = parts[k].Read(ctx, note.Discard, search)
			}
		}
		if !hasText && errors.Is(err, errSearchComplete) {
			if withoutText++; withoutText < maxFilesWithoutText {
				err = nil
			}
		}
	}
	if errors.Is(err, errSearchComplete) {
		err = nil
	}
	return found, err
}

var errSearchComplete = errors.New("the remaining rows are not needed")
