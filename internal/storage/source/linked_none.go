//go:build nocloud

package source

// linkStores does nothing, because the nocloud build tag excludes all object stores.
func linkStores() {}
