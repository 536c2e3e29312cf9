// Package share lets equal values use the same memory. The schema of a small file can be larger than its rows, and
// usually equals that of the previous file.
package share

import (
	"reflect"
	"sync/atomic"
)

// Last remembers the last value that was passed to Share. The zero value is ready to use, and is safe for concurrent use.
type Last[T any] struct{ value atomic.Pointer[T] }

// Share returns the remembered value if it is deeply equal to v. Otherwise it remembers and returns v. The memory that
// the result refers to must not be modified.
func (l *Last[T]) Share(v T) T {
	if last := l.value.Load(); last != nil && reflect.DeepEqual(*last, v) {
		return *last
	}
	l.value.Store(&v)
	return v
}
