package loader

import (
	"context"
	"iter"
)

// Channel returns a source for [Map] that receives items until the channel is closed. Map takes a reference of its
// own to a batch, so the sender's is left: let prepare call Release or Move for it.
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

// Rows returns a source for [Map] that reads a cursor, such as *sql.Rows. Each loop calls query, which should
// pass on its context so that a break ends the query. scan fills a new item from the current row. The source
// reports the cursor's Err, and closes it.
//
// A cancelled query may take its transaction with it, as in PostgreSQL. There, pass on context.WithoutCancel(ctx).
// Don't scan into sql.RawBytes, whose memory the next row reuses.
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
