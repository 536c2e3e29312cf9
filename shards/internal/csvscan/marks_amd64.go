package csvscan

import "golang.org/x/sys/cpu"

// find sets m to the marks of a block.
func find(m *marks, block *[width]byte, separator byte) {
	if cpu.X86.HasAVX2 {
		findAVX2(m, block, separator)
	} else {
		findPortable(m, block, separator)
	}
}

//go:noescape
func findAVX2(m *marks, block *[width]byte, separator byte)
