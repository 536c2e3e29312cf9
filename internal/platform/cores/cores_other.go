//go:build !linux

package cores

func parentCPUs() int { return 0 }
