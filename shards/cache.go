package shards

import "github.com/shardfeed/shardfeed/shards/internal/cache"

// cacheDir returns the directory for decoded data sets.
func cacheDir(option string) (string, error) { return cache.Root(option) }
