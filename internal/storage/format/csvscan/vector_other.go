//go:build !amd64

package csvscan

var vector = false

// These stubs are never called, because vector is false.

func findVector([]marks, *byte, byte)                      {}
func intsVector([]uint64, *byte, *uint32, int) int         { return 0 }
func floatsVector([]uint64, *byte, *uint32, int, byte) int { return 0 }
func textsVector([]int32, *byte, *uint32, int, []byte) int { return 0 }
