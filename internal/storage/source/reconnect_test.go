package source

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

func TestRetryOnReconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			outage        time.Duration
			failure, want error
		}{
			{100 * time.Millisecond, syscall.EIO, nil},
			{time.Hour, syscall.EIO, syscall.EIO},
			{time.Millisecond, syscall.ENOENT, syscall.ENOENT},
		} {
			start := time.Now()
			err := retryOnReconnect(fault.IsTransient, func() error {
				if time.Since(start) < c.outage {
					return c.failure
				}
				return nil
			})
			if !errors.Is(err, c.want) {
				t.Errorf("%v for %v: got %v, want %v", c.failure, c.outage, err, c.want)
			}
		}
	})
}
