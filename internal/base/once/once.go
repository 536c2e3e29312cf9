// Package once runs a function once for each key, such as the warning about a column.
//
// A flag that is set before the function runs doesn't suffice for warnings. Another goroutine would
// see the flag, and deliver its batch before the user has been warned.
package once

import "sync"

// Keys is the keys whose function has run. The zero value has none. Several goroutines may use it at once.
type Keys struct {
	mu   sync.Mutex // is held while a function runs
	done sync.Map
}

// Do calls f if this is the first call with the key. Like sync.Once.Do, it returns only after that
// first function has returned. One function runs at a time.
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

// Done reports whether the function of the key has returned.
func (k *Keys) Done(key string) bool {
	_, done := k.done.Load(key)
	return done
}
