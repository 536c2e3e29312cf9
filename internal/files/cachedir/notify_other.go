//go:build !linux

package cachedir

import "context"

// notifier can't report changes of files on this system.
type notifier struct{}

func newNotifier(string) *notifier     { return nil }
func (*notifier) add(string) bool      { return false }
func (*notifier) wait(context.Context) {}
func (*notifier) close()               {}
