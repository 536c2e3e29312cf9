//go:build !linux

package cachedir

import "os"

// Without locks on bytes, each account has a ledger of its own.
const (
	unlocked = iota
	shared
	exclusive
)

func lockByte(*os.File, int64, int16) bool { return false }
func byteLocked(*os.File, int64) bool      { return false }
func openLockable(string) *os.File         { return nil }

// PinChunk does nothing. A chunk that is evicted stays readable while it is mapped.
func PinChunk(string) (release func()) { return func() {} }
