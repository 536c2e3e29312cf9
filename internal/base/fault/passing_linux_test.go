package fault

import (
	"io/fs"
	"syscall"
	"testing"
)

func TestRemoteIOErrorIsTransient(t *testing.T) {
	for errno, want := range map[syscall.Errno]bool{syscall.EREMOTEIO: true, syscall.ENOENT: false} {
		if got := IsTransient(&fs.PathError{Op: "read", Path: "a.jpg", Err: errno}); got != want {
			t.Errorf("%v: got %v, want %v", errno, got, want)
		}
	}
}
