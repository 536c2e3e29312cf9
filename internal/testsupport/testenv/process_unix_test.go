//go:build unix

package testenv

import (
	"syscall"
	"testing"
)

func TestUmaskIsReset(t *testing.T) {
	syscall.Umask(0o077)
	resetFileSettings()
	if got := syscall.Umask(0o022); got != 0o022 {
		t.Errorf("the umask is %#o, want 022", got)
	}
}
