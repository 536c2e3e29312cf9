//go:build !linux

package suite

const canDropCache = false

func dropCache(string) error { return nil }
