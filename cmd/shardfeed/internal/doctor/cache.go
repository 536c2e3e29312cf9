package doctor

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// cacheChecks returns the report entries for the cache's location, size limit and contents.
func cacheChecks() []check {
	root, err := cachedir.Root("")
	var entries []cachedir.EntryInfo
	if err == nil {
		entries, err = cachedir.Describe(root)
	}
	if err != nil {
		return []check{{"cache", "location", missing, err.Error(), "set SHARDFEED_CACHE to a writable directory"}}
	}
	location := check{"cache", "location", ok, root, ""}
	if disk.Shared(root) {
		location.Status = note
		location.Fix = "random reads from a network file system are slow; set SHARDFEED_CACHE to a directory on a local disk"
	}
	if err := cachedir.CheckWritable(root); err != nil {
		location = check{"cache", "location", missing, err.Error(), "a writable cache is required for remote data and for most " +
			"formats, such as Parquet, JSON and image directories"}
	}
	total := int64(0)
	for _, e := range entries {
		total += e.Bytes
	}
	budget := defaultBudgetCheck(root, total)
	limit, err := cachedir.Limit(0)
	if err != nil {
		budget = check{"cache", "budget", missing, err.Error(), "set SHARDFEED_CACHE_SIZE to a valid size, such as 500GB"}
	} else if limit > 0 {
		budget = check{"cache", "budget", ok, disk.FormatSize(limit), ""}
	}
	contents := check{"cache", "entries", ok, fmt.Sprintf("%d, %s in total", len(entries), disk.FormatSize(total)), ""}
	return []check{location, budget, contents}
}

// defaultBudgetCheck returns the report entry for the cache size limit when the user has not set one. root is the
// cache directory, and used is its current size in bytes.
func defaultBudgetCheck(root string, used int64) check {
	budget := check{"cache", "budget", ok, "10% of the disk is kept free", ""}
	free, size := cachedir.DiskFree(root)
	if b := cachedir.DefaultBudget(free, size, used); b.Reserve < size/10 {
		budget.Status = note
		budget.Found = b.String()
		budget.Fix = "the disk is nearly full; free up space, or set SHARDFEED_CACHE to a directory on a different disk"
	}
	return budget
}
