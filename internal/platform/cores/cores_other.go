//go:build !linux

package cores

func cpusOfParent() int { return 0 }
