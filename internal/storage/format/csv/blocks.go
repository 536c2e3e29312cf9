package csv

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// blockFinisher applies the rules that concern a whole column to the decoded blocks of a file. Checking a block at once
// keeps that work out of the loops that parse the fields.
type blockFinisher struct {
	hashes      format.Hashes
	spelling    format.Spelling
	faults      map[string]error
	isTwoDigits map[string]bool // see columnType
	late        map[string]*lateColumn
	isRespelled bool // whether a hashed cell has been respelled
}

func newBlockFinisher(t *rowReader, columns []columnType) *blockFinisher {
	set := t.csv.set
	f := &blockFinisher{hashes: set.hashes, spelling: t.notation.spelling(), faults: map[string]error{}, isTwoDigits: map[string]bool{}}
	f.late = newLateColumns(t)
	for i, c := range columns {
		if c.fault != nil {
			f.faults[t.names[i]] = c.fault
		}
		if c.isTwoDigits {
			f.isTwoDigits[t.names[i]] = true
		}
	}
	return f
}

// finish returns the columns of a block as the caller of Part.Read receives them. It returns format.ErrType if a column
// turns out to contain zero-padded identifiers.
func (f *blockFinisher) finish(notes note.Sink, columns []format.Column) ([]format.Column, error) {
	if len(f.faults)+len(f.hashes)+len(f.late) > 0 {
		columns = slices.Clone(columns)
	}
	hasHundreds := func(v int64) bool { return v >= 100 }
	for i := range columns {
		c := &columns[i]
		c.Spelling = f.spelling
		switch {
		case f.faults[c.Name] != nil:
			ends := c.PassageEnds
			*c = format.UnreadableColumn(c.Name, c.Rows, f.faults[c.Name])
			c.PassageEnds = ends
		case f.hashes[c.Name] > 0:
			var isChanged bool
			if *c, isChanged = c.Respell(); isChanged && !f.isRespelled {
				f.isRespelled = true
				notes.Correct(correction.CSVHashCodes)
			}
		case f.late[c.Name] != nil && c.Kind == ipcfile.Text && c.Fault == "":
			*c = f.late[c.Name].parse(*c)
		case f.isTwoDigits[c.Name] && c.Type == batch.Int64 && slices.ContainsFunc(batch.View[int64](c.Column), hasHundreds):
			return nil, format.ErrType
		}
	}
	return columns, nil
}
