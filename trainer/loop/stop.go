package loop

import "cmp"

// stopSignal merges the Run.Stop and Run.DDP.Stop channels, because DDP can watch only one channel.
type stopSignal struct {
	run, ddp   <-chan struct{}
	out        <-chan struct{} // the channel to pass to DDP
	mergedChan chan struct{}   // writable alias of out; nil once closed, or if there is nothing to merge
}

func newStopSignal(run, ddp <-chan struct{}) stopSignal {
	s := stopSignal{run: run, ddp: ddp, out: cmp.Or(run, ddp)}
	if ddp != nil && ddp != s.out {
		s.mergedChan = make(chan struct{})
		s.out = s.mergedChan
	}
	return s
}

// poll closes the merged stop channel if either input channel is closed. Doing this in a goroutine would make the
// update at which training stops depend on scheduling.
func (s *stopSignal) poll() {
	if s.mergedChan != nil && s.isClosed() {
		close(s.mergedChan)
		s.mergedChan = nil
	}
}

// isClosed reports whether Run.Stop or Run.DDP.Stop is closed.
func (s *stopSignal) isClosed() bool {
	select {
	case <-s.run:
	case <-s.ddp:
	default:
		return false
	}
	return true
}
