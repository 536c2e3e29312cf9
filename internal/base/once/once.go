// Package once runs a function once per key, for example to warn only once about each column.
//
// Setting a flag before the function runs is not enough for warnings: another goroutine would see the flag, and
// deliver its batch before the user has been warned.
package once

import "sync"

// Keys records the keys for which a function has already run. The zero value is ready to use. It is safe for
// concurrent use.
type Keys struct {
	mu   sync.Mutex // held while a function runs
	done sync.Map
}

// Do calls f if this is the first call with key. Like sync.Once.Do, it blocks until that first call has finished.
// Only one function runs at a time, even for different keys.
func (k *Keys) Do(key string, f func()) {
	if k.Done(key) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.Done(key) {
		defer k.done.Store(key, true)
		f()
	}
}

// Done reports whether the function passed to Do for key has returned.
func (k *Keys) Done(key string) bool {
	_, done := k.done.Load(key)
	return done
}
