package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A data set can have a million small files. They are decoded together, since each part takes
// a few files in the cache, and time whenever the data set is opened.
const joinedBytes = 16 << 20 // of a joined part, at most

// JoinedParts is how many parts are left, at least. An interleaved order reads 128 at a time, and
// the cache may have no room for more. Tests change it.
var JoinedParts = int64(1000)

// joinSmall joins small parts that follow each other.
func joinSmall(ctx context.Context, parts []format.Part) (joined []format.Part) {
	all := int64(0)
	for _, p := range parts {
		all += p.Bytes
	}
	limit := min(joinedBytes, all/JoinedParts)
	for len(parts) > 0 {
		first, n, size := parts[0], 1, parts[0].Bytes
		fits := func(p format.Part) bool {
			return size+p.Bytes <= limit && first.File.Name == "" && p.File.Name == "" && (first.Rows < 0) == (p.Rows < 0) && sameTypes(first.Columns, p.Columns)
		}
		for n < len(parts) && fits(parts[n]) {
			size += parts[n].Bytes
			n++
		}
		if n > 1 {
			first = several(parts[:n]).join(ctx, size)
		}
		joined = append(joined, first)
		parts = parts[n:]
	}
	return joined
}

// several are parts that are decoded as one.
type several []format.Part

// join returns one part with all their rows. size is the sum of their sizes.
func (s several) join(ctx context.Context, size int64) format.Part {
	all := s[0]
	all.Name, all.Bytes, all.Read = fmt.Sprintf("%s and %d more", all.Name, len(s)-1), size, s.read
	all.FileOf = func(row int) (string, int) { return s.fileOf(ctx, row) }
	if all.Rows >= 0 {
		for _, p := range s[1:] {
			all.Rows += p.Rows
		}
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
		return s.typed(types).read(ctx, write)
	}
	if all.Typed != nil {
		all.Typed = func(columns []format.Column) format.Part {
			p := all
			p.Read, p.Typed = s.typed(columns).read, nil
			return p
		}
	}
	return all
}

func (s several) read(ctx context.Context, write func([]format.Column) error) error {
	for _, p := range s {
		if err := p.Read(ctx, write); err != nil {
			return err
		}
	}
	return nil
}

// columns reads all rows to find their columns.
func (s several) columns(ctx context.Context) (types []format.Column, err error) {
	found, errs := make([][]format.Column, len(s)), make([]error, len(s))
	var group errgroup.Group
	group.SetLimit(32) // for the latency of remote places
	for i, p := range s {
		group.Go(func() error {
			found[i], _, errs[i] = Survey(ctx, p, nil)
			return nil
		})
	}
	_ = group.Wait()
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
	for _, p := range s {
		rows := p.Rows
		if rows < 0 { // read it again, since errors are rare
			_, rows, _ = Survey(ctx, p, nil)
		}
		if row < rows {
			return fileOf(p, row)
		}
		row -= rows
	}
	return s[0].Name, row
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
