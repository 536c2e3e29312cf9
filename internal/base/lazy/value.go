package lazy

import "sync"

// Value holds a value that is created on first use. Unlike a global sync.OnceValue, it does not reference the
// constructor during package initialization, so the linker can drop the constructor if the program never calls Get.
type Value[T any] struct {
	once  sync.Once
	value T
}

// Get returns the value, calling create to initialize it on the first call.
func (v *Value[T]) Get(create func() T) T {
	v.once.Do(func() { v.value = create() })
	return v.value
}
