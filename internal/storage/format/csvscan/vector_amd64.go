package csvscan

import "golang.org/x/sys/cpu"

// vector indicates that the CPU supports the SIMD routines in vector_amd64.s.
var vector = cpu.X86.HasAVX2 && cpu.X86.HasBMI1 && cpu.X86.HasBMI2

//go:noescape
func findVector(m []marks, text *byte, separator byte)

//go:noescape
func intsVector(values []uint64, text *byte, starts *uint32, stride int) int

//go:noescape
func floatsVector(values []uint64, text *byte, starts *uint32, stride int, mark byte) int

//go:noescape
func textsVector(ends []int32, text *byte, starts *uint32, stride int, data []byte) int
