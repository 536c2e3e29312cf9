package cachedir

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// notifier reports changes of files. A nil notifier can't.
type notifier struct {
	fd     int
	events *os.File
}

// newNotifier returns a notifier for the files in a directory, or nil. The user may have too many,
// and the system doesn't see the changes that other machines make.
func newNotifier(dir string) *notifier {
	if portable.Chosen() || onNetwork(dir) || hasFakeClock() {
		return nil
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil
	}
	return &notifier{fd, os.NewFile(uintptr(fd), "inotify")}
}

// hasFakeClock reports whether the caller runs under testing/synctest, whose times have no monotonic
// reading. That clock stands still while any goroutine waits for a file.
func hasFakeClock() bool {
	now := time.Now()
	return now == now.Round(0)
}

// add starts to report when a file is written or closed. It returns false if that is impossible.
func (n *notifier) add(name string) bool {
	if n == nil {
		return false
	}
	_, err := unix.InotifyAddWatch(n.fd, name, unix.IN_MODIFY|unix.IN_CLOSE_WRITE)
	return err == nil
}

// wait blocks until a file has changed since the last call, or until ctx ends.
func (n *notifier) wait(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() { _ = n.events.SetReadDeadline(time.Now()) })
	defer stop()
	var events [4096]byte
	_, _ = n.events.Read(events[:]) // after an error, the caller looks at the files too
}

func (n *notifier) close() {
	if n != nil {
		n.events.Close()
	}
}
