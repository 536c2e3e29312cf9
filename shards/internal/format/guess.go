package format

import (
	"context"
	"errors"
	"math"
	"sync"
)

// Guess reads a part whose values tell the types of the columns. It guesses them from
// the first MiB. If a later value has another type, it looks at all values.
type Guess[T any] struct {
	// Look returns the types in about the first limit bytes.
	Look func(ctx context.Context, limit int) (T, error)
	// Rows reads the rows. It fails with ErrType if a value has another type.
	Rows func(ctx context.Context, types T, write func([]Column) error) error
	// Of returns the types that give these columns.
	Of func(columns []Column) T
	// Final says that the first guess stays, so that Read fails with ErrType. See Mode.Streamed.
	Final bool

	mutex sync.Mutex
	types *T // nil before all values were looked at
}

// Part returns the part, which is a file.
func (g *Guess[T]) Part(name string) Part {
	return Part{Name: name, Rows: -1, Read: g.read, Typed: func(columns []Column) Part {
		types := g.Of(columns)
		return Part{Name: name, Rows: -1, Read: func(ctx context.Context, write func([]Column) error) error { return g.Rows(ctx, types, write) }}
	}}
}

func (g *Guess[T]) read(ctx context.Context, write func([]Column) error) error {
	g.mutex.Lock()
	known := g.types
	g.mutex.Unlock()
	if known != nil {
		return g.Rows(ctx, *known, write)
	}
	types, err := g.Look(ctx, BlockBytes)
	if err != nil {
		return err
	}
	if err := g.Rows(ctx, types, write); g.Final || !errors.Is(err, ErrType) {
		return err
	}
	if types, err = g.Look(ctx, math.MaxInt); err != nil {
		return err
	}
	g.mutex.Lock()
	g.types = &types
	g.mutex.Unlock()
	return ErrAgain
}
