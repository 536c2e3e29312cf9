package source

import (
	"testing"
)

func TestRangeCachesShareMemoryLimit(t *testing.T) {
	var caches [3]rangeCache
	piece, kept := make([]byte, RangeSize), 0
	for i := range caches {
		defer caches[i].clear()
		for off := int64(0); off < maxCachedBytes/2; off += RangeSize {
			caches[i].add(fileKey{}, piece, off, false)
		}
		kept += caches[i].bytes
	}
	if kept > maxCachedBytes || kept < maxCachedBytes/2 {
		t.Errorf("the caches hold %d bytes in total, want %d to %d", kept, maxCachedBytes/2, maxCachedBytes)
	}
}
