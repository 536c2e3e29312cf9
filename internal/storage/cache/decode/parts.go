package decode

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Parts is the sequence of parts that make up one cache chunk.
type Parts []format.Part

// Concat returns a single part that reads all parts of s in order. Its Read function calls onPartDone(k) after
// reading s[k].
func (s Parts) Concat(onPartDone func(k int)) format.Part {
	all := format.Part{Name: s[0].Name, Columns: s[0].Columns, Unplanned: s[0].Unplanned}
	if len(s) > 1 {
		all.Name = fmt.Sprintf("%s and %d more", all.Name, len(s)-1)
	}
	for _, p := range s {
		all.Rows += p.Rows
		if p.Rows < 0 {
			all.Rows = -1
			break
		}
	}
	all.Read = func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
		for k, p := range s {
			if err := p.Read(ctx, notes, write); err != nil {
				return err
			}
			onPartDone(k)
		}
		return nil
	}
	return all
}

// Join is like Concat, but also handles parts whose schemas are unknown. If it has to read the parts in advance to
// infer their schemas, it reads up to concurrency parts at a time, and passes the schemas to onSchemas.
func (s Parts) Join(concurrency int, onPartDone func(k int), onSchemas func(columns [][]format.Column)) format.Part {
	all := s.Concat(onPartDone)
	if s[0].Typed != nil {
		all.Typed = func(columns []format.Column) format.Part { return s.WithTypes(columns).Concat(onPartDone) }
	}
	if all.Rows >= 0 || len(s) == 1 {
		return all
	}
	all.Read = func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
		types, err := s.inferMergedSchema(ctx, notes, concurrency, onSchemas)
		if err != nil || len(types) == 0 { // no rows
			return err
		}
		if err := write(types); err != nil { // write the merged schema first, so that later files cannot change the types
			return err
		}
		return s.WithTypes(types).Concat(onPartDone).Read(ctx, notes, write)
	}
	return all
}

// inferMergedSchema reads every part in full, and returns their merged column types. It passes the schemas of the
// individual parts to onSchemas.
func (s Parts) inferMergedSchema(ctx context.Context, notes note.Sink, concurrency int, onSchemas func([][]format.Column)) (types []format.Column, err error) {
	found, errs := make([][]format.Column, len(s)), make([]error, len(s))
	err = parallel.For(ctx, len(s), concurrency, func(ctx context.Context, i int) error {
		found[i], _, errs[i] = InferSchema(ctx, notes, s[i], nil)
		return nil
	})
	if err != nil {
		return nil, err
	}
	checkRegular := NewRegularityCheck(s[0].Unplanned)
	for i, p := range s {
		if errs[i] != nil {
			return nil, errs[i] // report the earliest error in data order
		}
		if err := checkRegular(found[i]); err != nil {
			return nil, err
		}
		types = Merge(types, found[i], MergerOf(p), s[max(i-1, 0)].Name+" and "+p.Name)
	}
	onSchemas(found)
	return types, nil
}

// WithTypes returns a copy of s in which the parts that would infer their column types use the given columns instead.
func (s Parts) WithTypes(columns []format.Column) Parts {
	s, columns = slices.Clone(s), withoutRespelledFaults(columns)
	for i, p := range s {
		if p.Typed != nil {
			s[i] = p.Typed(columns)
			s[i].Unplanned = p.Unplanned
		}
	}
	return s
}

// SplitKeys concatenates the results of format.Part.SplitKeys.
func (s Parts) SplitKeys() (keys []string) {
	for _, p := range s {
		if p.SplitKeys != nil {
			keys = append(keys, p.SplitKeys()...)
		}
	}
	return keys
}

// FileOf returns the source file that contains row, and the row number within that file.
func (s Parts) FileOf(ctx context.Context, row int) (string, int) {
	for _, p := range s[:len(s)-1] {
		rows := p.Rows
		if rows < 0 { // rereading is acceptable, because this is needed only for rare errors
			_, rows, _ = InferSchema(ctx, note.Discard, p, nil)
		}
		if row < rows {
			return fileOf(p, row)
		}
		row -= rows
	}
	return fileOf(s[len(s)-1], row)
}

// fileOf returns the source file that contains the given row of p, and the row number within that file.
func fileOf(p format.Part, row int) (string, int) {
	if p.FileOf != nil {
		return p.FileOf(row)
	}
	return p.Name, row
}

// InferSchema reads p in full, and returns its column types and row count. If visit is not nil, it is called with
// each block and the number of the block's first row. The numbers restart at 0 if the format has to read the part
// again.
func InferSchema(
	ctx context.Context, notes note.Sink, p format.Part, visit func(columns []format.Column, first int),
) (types []format.Column, rows int, err error) {
	for again := true; again; again = errors.Is(err, format.ErrAgain) {
		types, rows = nil, 0
		attempt, collected := notes.Collect()
		err = p.Read(source.WithScanning(ctx), attempt, func(columns []format.Column) error {
			if visit != nil {
				visit(columns, rows)
			}
			rows += columns[0].Rows
			types = Merge(types, columns, format.Merge, p.Name)
			return nil
		})
		if err == nil {
			notes.Add(collected()...)
		}
	}
	return types, rows, err
}
