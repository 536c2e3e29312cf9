package cachedir

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// notifier watches files for changes, using inotify. A nil *notifier means that notifications are unavailable.
type notifier struct {
	fd     int
	events *os.File
}

// newNotifier returns a notifier for files in dir, or nil if inotify cannot be used. For example, the per-user
// inotify limit may have been reached, or dir may be on a network file system, where inotify misses changes made by
// other machines.
func newNotifier(dir string) *notifier {
	if portable.Enabled() || onNetwork(dir) || hasFakeClock() {
		return nil
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil
	}
	return &notifier{fd, os.NewFile(uintptr(fd), "inotify")}
}

// hasFakeClock reports whether the caller is running under testing/synctest, which it detects by the missing
// monotonic clock reading. The fake clock does not advance while any goroutine is blocked on a file.
func hasFakeClock() bool {
	now := time.Now()
	return now == now.Round(0)
}

// add starts watching the named file for write and close events. It reports whether it succeeded.
func (n *notifier) add(name string) bool {
	if n == nil {
		return false
	}
	_, err := unix.InotifyAddWatch(n.fd, name, unix.IN_MODIFY|unix.IN_CLOSE_WRITE)
	return err == nil
}

// wait blocks until a watched file has changed since the previous call, or until ctx is canceled.
func (n *notifier) wait(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() { _ = n.events.SetReadDeadline(time.Now()) })
	defer stop()
	var events [4096]byte
	_, _ = n.events.Read(events[:]) // the caller rereads the files even after an error
}

func (n *notifier) close() {
	if n != nil {
		n.events.Close()
	}
}
