package format

import (
	"context"
	"errors"
	"math"
	"sync"

	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// TypeInference reads a file whose column types, represented by T, must be inferred from its values. It infers them
// from the first MiB, and scans the whole file only if a later value does not match.
type TypeInference[T any] struct {
	// Infer infers the types from approximately the first limit bytes.
	Infer func(ctx context.Context, notes note.Sink, limit int) (T, error)
	// ReadRows reads all rows with the given types. It returns ErrType if a value does not match.
	ReadRows func(ctx context.Context, notes note.Sink, types T, write func([]Column) error) error
	// FromColumns returns the types with which ReadRows produces the given columns.
	FromColumns func(columns []Column) T
	// NoRescan disables the full scan, so that a mismatch makes Part.Read fail with ErrType. See Mode.Streamed.
	NoRescan bool

	mutex sync.Mutex
	types *T // the result of the full scan, or nil if there has been none
}

// Part returns a Part with the given name that reads the whole file.
func (g *TypeInference[T]) Part(name string) Part {
	return Part{Name: name, Rows: -1, Read: g.read, Typed: func(columns []Column) Part {
		types := g.FromColumns(columns)
		return Part{Name: name, Rows: -1, Read: func(ctx context.Context, notes note.Sink, write func([]Column) error) error {
			return g.ReadRows(ctx, notes, types, write)
		}}
	}}
}

func (g *TypeInference[T]) read(ctx context.Context, notes note.Sink, write func([]Column) error) error {
	g.mutex.Lock()
	known := g.types
	g.mutex.Unlock()
	if known != nil {
		return g.ReadRows(ctx, notes, *known, write)
	}
	types, err := g.Infer(ctx, notes, BlockBytes)
	if err != nil {
		return err
	}
	if err := g.ReadRows(ctx, notes, types, write); g.NoRescan || !errors.Is(err, ErrType) {
		return err
	}
	if types, err = g.Infer(ctx, notes, math.MaxInt); err != nil {
		return err
	}
	g.mutex.Lock()
	g.types = &types
	g.mutex.Unlock()
	return ErrAgain
}
