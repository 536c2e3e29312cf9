//go:build nocloud

package source

// linkStores leaves linked empty.
func linkStores() {}
