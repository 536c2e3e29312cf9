package loader

import (
	"context"
	"iter"
)

// Channel returns a source for [Map] that receives items until the channel is closed.
//
// If the items are reference-counted batches, Map only releases the reference that it adds itself.
// To release the sender's reference, call Release or Move in prepare.
func Channel[T any](items <-chan T) func(context.Context) iter.Seq2[T, error] {
	return func(ctx context.Context) iter.Seq2[T, error] {
		return func(yield func(T, error) bool) {
			for ctx.Err() == nil {
				select {
				case item, ok := <-items:
					if !ok || !yield(item, nil) {
						return
					}
				case <-ctx.Done():
				}
			}
			yield(*new(T), context.Cause(ctx))
		}
	}
}

// Rows returns a source for [Map] that reads a database cursor, such as *sql.Rows. Each loop calls query,
// which should pass its context to the database so that leaving the loop cancels the query. scan fills a new
// item from the current row. The source reports the cursor's Err and closes the cursor.
//
// In some databases, such as PostgreSQL, cancelling a query can abort its transaction. To avoid that, pass
// context.WithoutCancel(ctx) instead. Do not scan into sql.RawBytes, because the next row reuses its memory.
func Rows[C interface {
	Next() bool
	Err() error
	Close() error
}, T any](query func(context.Context) (C, error), scan func(cursor C, item *T) error) func(context.Context) iter.Seq2[T, error] {
	return func(ctx context.Context) iter.Seq2[T, error] {
		return func(yield func(T, error) bool) {
			cursor, err := query(ctx)
			if err != nil {
				yield(*new(T), err)
				return
			}
			defer cursor.Close()
			for cursor.Next() {
				var item T
				err := scan(cursor, &item)
				if !yield(item, err) || err != nil {
					return
				}
			}
			if err := cursor.Err(); err != nil {
				yield(*new(T), err)
			}
		}
	}
}
