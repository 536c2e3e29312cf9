//go:build !darwin

package disk

import "os"

// fallbackSync returns nil, because only macOS has a second way to sync a file.
func fallbackSync(*os.File) func() error { return nil }
