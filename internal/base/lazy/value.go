package lazy

import "sync"

// Value holds a value that is made at its first use. Unlike a global sync.OnceValue, it doesn't name its
// function while the package is initialized. So a program that never calls Get doesn't link that function.
type Value[T any] struct {
	once  sync.Once
	value T
}

// Get returns the value. The first call makes it with create.
func (v *Value[T]) Get(create func() T) T {
	v.once.Do(func() { v.value = create() })
	return v.value
}
