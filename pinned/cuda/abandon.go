package cuda

import "fmt"

// Abandon gives up on a GPU that is hung. CUDA cannot cancel work, so calls such as Wait, Free and Close would
// otherwise block forever. All calls that are blocked, and all later calls, return an error that wraps cause. The
// Device's memory and threads are leaked, and a function passed to Do may still be running, so the program should exit.
//
// Abandon may be called from any goroutine. Only the first call has an effect.
func (d *Device) Abandon(cause error) {
	d.abandonOnce.Do(func() {
		d.abandonErr = fmt.Errorf("cuda: GPU %d was abandoned: %w", d.info.Ordinal, cause)
		close(d.abandoned)
	})
}

// checkAbandoned returns an error if Abandon has been called.
func (d *Device) checkAbandoned() error {
	select {
	case <-d.abandoned:
		return d.abandonErr
	default:
		return nil
	}
}

// send sends value to the channel, unless d is abandoned first.
func send[T any](d *Device, channel chan<- T, value T) error {
	if err := d.checkAbandoned(); err != nil {
		return err
	}
	select {
	case channel <- value:
		return nil
	case <-d.abandoned:
		return d.abandonErr
	}
}

// receive returns the next value from results, unless d is abandoned first.
func receive[T any](d *Device, results <-chan T) (result T, err error) {
	select {
	case result = <-results:
		return result, nil
	case <-d.abandoned:
		return result, d.abandonErr
	}
}
