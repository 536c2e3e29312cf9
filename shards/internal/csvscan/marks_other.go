//go:build !amd64

package csvscan

func find(m *marks, block *[width]byte, separator byte) { findPortable(m, block, separator) }
