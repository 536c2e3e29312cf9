//go:build !race

package batch

// overwriteReleased does nothing without the race detector.
func overwriteReleased([]byte) {}
