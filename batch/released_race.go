//go:build race

package batch

// overwriteReleased fills a released slab with a pattern. A test that keeps a view of a released batch then sees wrong
// values every time, instead of only if the slab happens to be reused.
func overwriteReleased(slab []byte) {
	if len(slab) == 0 {
		return
	}
	slab[0] = 0xdb
	for n := 1; n < len(slab); n *= 2 { // the race detector makes a loop over the bytes slow
		copy(slab[n:], slab[:n])
	}
}
