//go:build !linux

package cachedir

import "context"

// notifier is a stub, because file change notifications are implemented only on Linux.
type notifier struct{}

func newNotifier(string) *notifier     { return nil }
func (*notifier) add(string) bool      { return false }
func (*notifier) wait(context.Context) {}
func (*notifier) close()               {}
