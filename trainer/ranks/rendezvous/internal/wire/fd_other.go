//go:build !linux

package wire

// CloseOnExec is a no-op on systems other than Linux.
func CloseOnExec(int) {}

// Report is a no-op on systems other than Linux.
func Report(int, string) {}

// PeerName always returns "" on systems other than Linux.
func PeerName(int) string { return "" }
