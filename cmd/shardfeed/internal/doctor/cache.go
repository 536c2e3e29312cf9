package doctor

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/disk"
)

// cacheChecks describes the cache.
func cacheChecks() []check {
	root, err := cachedir.Root("")
	var entries []cachedir.Described
	if err == nil {
		entries, err = cachedir.Describe(root)
	}
	if err != nil {
		return []check{{"cache", "location", missing, err.Error(), ""}}
	}
	location := check{"cache", "location", ok, root, ""}
	if disk.Shared(root) {
		location.Status = note
		location.Fix = "random reads from a network file system are slow: set SHARDFEED_CACHE to a local disk"
	}
	budget := check{"cache", "budget", ok, "a tenth of the disk stays free", ""}
	limit, err := cachedir.Limit(0)
	if err != nil {
		budget = check{"cache", "budget", missing, err.Error(), "correct SHARDFEED_CACHE_SIZE"}
	} else if limit > 0 {
		budget.Found = disk.FormatSize(limit)
	}
	total := int64(0)
	for _, e := range entries {
		total += e.Bytes
	}
	contents := check{"cache", "entries", ok, fmt.Sprintf("%d, %s in total", len(entries), disk.FormatSize(total)), ""}
	return []check{location, budget, contents}
}
