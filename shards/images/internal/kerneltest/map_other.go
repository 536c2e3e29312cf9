//go:build !unix

package kerneltest

import "testing"

func mapArea(t *testing.T) []byte {
	t.Skip("protected pages need Unix")
	return nil
}
