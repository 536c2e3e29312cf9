package loop

import "cmp"

// stopSignal merges the Run.Stop and Run.DDP.Stop channels, because DDP can watch only one channel.
type stopper struct {
	run, ddp <-chan struct{}
	either   <-chan struct{} // the channel to pass to DDP
	joined   chan struct{}   // writable alias of out; nil once closed, or if there is nothing to merge
}

func newStopper(run, ddp <-chan struct{}) stopper {
	s := stopper{run: run, ddp: ddp, either: cmp.Or(run, ddp)}
	if ddp != nil && ddp != s.either {
		s.joined = make(chan struct{})
		s.either = s.joined
	}
	return s
}

// poll closes the merged stop channel if either input channel is closed. Doing this in a goroutine would make the
// update at which training stops depend on scheduling.
func (s *stopper) poll() {
	if s.joined != nil && s.isClosed() {
		close(s.joined)
		s.joined = nil
	}
}

// isClosed reports whether Run.Stop or Run.DDP.Stop is closed.
func (s *stopper) isClosed() bool {
	select {
	case <-s.run:
	case <-s.ddp:
	default:
		return false
	}
	return true
}
