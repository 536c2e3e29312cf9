package loop

import "cmp"

// stopper joins Run.Stop and Run.DDP.Stop.
type stopper struct {
	run, ddp <-chan struct{}
	either   <-chan struct{} // for DDP, which watches one channel
	joined   chan struct{}   // either, if there are two channels and it is still open
}

func newStopper(run, ddp <-chan struct{}) stopper {
	s := stopper{run: run, ddp: ddp, either: cmp.Or(run, ddp)}
	if ddp != nil && ddp != s.either {
		s.joined = make(chan struct{})
		s.either = s.joined
	}
	return s
}

// poll closes either if one of two channels is closed. A goroutine could do this,
// but then the last update would depend on the scheduler.
func (s *stopper) poll() {
	if s.joined != nil && s.isClosed() {
		close(s.joined)
		s.joined = nil
	}
}

// isClosed reports whether one of the two channels is closed.
func (s *stopper) isClosed() bool {
	select {
	case <-s.run:
	case <-s.ddp:
	default:
		return false
	}
	return true
}
