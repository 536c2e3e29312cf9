package shards

import "github.com/shardfeed/shardfeed/internal/cachedir"

// cacheDir returns the directory for decoded data sets.
func cacheDir(option string) (string, error) { return cachedir.Root(option) }
