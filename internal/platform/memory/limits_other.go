//go:build !linux

package memory

func readLimits(heap) []limit { return nil }
