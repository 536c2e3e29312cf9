package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A data set can have a million small files. They are decoded together, since each part takes
// a few files in the cache, and time whenever the data set is opened.
const joinedBytes = 16 << 20 // of a joined part, at most

// JoinedParts is how many parts are left, at least. An interleaved order reads 128 at a time, and
// the cache may have no room for more. Tests change it.
var JoinedParts = int64(1000)

// joinSmall joins small parts that follow each other. That also decides where shards end, so the
// rule must not change. earlier, unless it is nil, returns the length of a range to keep, or 0.
func joinSmall(parts []listedPart, earlier func(first int) int) (joined []partRange) {
	if earlier == nil {
		earlier = func(int) int { return 0 }
	}
	limit := min(joinedBytes, bytesOf(parts)/JoinedParts)
	for r := (partRange{}); r.first < len(parts); r.first = r.end {
		first, size := &parts[r.first], parts[r.first].Bytes
		fits := func(p *listedPart) bool {
			return size+p.Bytes <= limit && first.File.Name == "" && p.File.Name == "" && (first.Rows < 0) == (p.Rows < 0) && sameTypes(first.Columns, p.Columns)
		}
		if r.end += earlier(r.first); r.end == r.first {
			for r.end++; r.end < len(parts) && fits(&parts[r.end]) && earlier(r.end) == 0; r.end++ {
				size += parts[r.end].Bytes
			}
		}
		joined = append(joined, r)
	}
	return joined
}

// several are parts that are decoded as one.
type several []format.Part

// inOrder returns one part with all their rows. Its Read calls ended after each.
func (s several) inOrder(ended func(k int)) format.Part {
	all := format.Part{Name: s[0].Name, Columns: s[0].Columns}
	if len(s) > 1 {
		all.Name = fmt.Sprintf("%s and %d more", all.Name, len(s)-1)
	}
	for _, p := range s {
		if all.Rows += p.Rows; p.Rows < 0 {
			all.Rows = -1
			break
		}
	}
	all.Read = func(ctx context.Context, write func([]format.Column) error) error {
		for k, p := range s {
			if err := p.Read(ctx, write); err != nil {
				return err
			}
			ended(k)
		}
		return nil
	}
	return all
}

// join is inOrder for parts whose columns may be unknown.
func (s several) join(ended func(k int)) format.Part {
	all := s.inOrder(ended)
	if s[0].Typed != nil {
		all.Typed = func(columns []format.Column) format.Part { return s.typed(columns).inOrder(ended) }
	}
	if all.Rows >= 0 || len(s) == 1 {
		return all
	}
	all.Read = func(ctx context.Context, write func([]format.Column) error) error {
		types, err := s.columns(ctx)
		if err != nil || len(types) == 0 { // no rows
			return err
		}
		if err := write(types); err != nil { // so that those of later files don't change what is written
			return err
		}
		return s.typed(types).inOrder(ended).Read(ctx, write)
	}
	return all
}

// columns reads all rows to find their columns.
func (s several) columns(ctx context.Context) (types []format.Column, err error) {
	found, errs := make([][]format.Column, len(s)), make([]error, len(s))
	err = parallel.For(ctx, len(s), parallel.Requests, func(ctx context.Context, i int) error {
		found[i], _, errs[i] = Survey(ctx, s[i], nil)
		return nil
	})
	if err != nil {
		return nil, err
	}
	regular := format.Regularity(ctx)
	for i, p := range s {
		if errs[i] != nil {
			return nil, errs[i] // the first one in the data
		} else if err := regular(found[i]); err != nil {
			return nil, err
		}
		types = merge(types, found[i], mergerOf(p), s[max(i-1, 0)].Name+" and "+p.Name)
	}
	return types, nil
}

// typed returns the parts with these columns, if they guess their types.
func (s several) typed(columns []format.Column) several {
	s = slices.Clone(s)
	for i, p := range s {
		if p.Typed != nil {
			s[i] = p.Typed(columns)
		}
	}
	return s
}

// fileOf returns the file that has a row, and the number of the row there.
func (s several) fileOf(ctx context.Context, row int) (string, int) {
	for _, p := range s[:len(s)-1] {
		rows := p.Rows
		if rows < 0 { // read it again, since errors are rare
			_, rows, _ = Survey(ctx, p, nil)
		}
		if row < rows {
			return fileOf(p, row)
		}
		row -= rows
	}
	return fileOf(s[len(s)-1], row)
}

// fileOf returns the file that has a row of a part, and the number of the row there.
func fileOf(p format.Part, row int) (string, int) {
	if p.FileOf != nil {
		return p.FileOf(row)
	}
	return p.Name, row
}

// Survey reads a part, and returns its columns and the number of its rows. It calls look, if
// that isn't nil, with some rows at a time, the first of which has a number. If the part has
// to be read again, they start at 0 again.
func Survey(ctx context.Context, p format.Part, look func(columns []format.Column, first int)) (types []format.Column, rows int, err error) {
	for again := true; again; again = errors.Is(err, format.ErrAgain) {
		types, rows = nil, 0
		attempt, warnings := format.Collect(source.Scanning(ctx))
		err = p.Read(attempt, func(columns []format.Column) error {
			if look != nil {
				look(columns, rows)
			}
			rows += columns[0].Rows
			types = merge(types, columns, format.Merge, p.Name)
			return nil
		})
		if err == nil {
			for _, message := range warnings() {
				format.Warn(ctx, message)
			}
		}
	}
	return types, rows, err
}
