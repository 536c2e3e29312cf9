//go:build !unix

package kerneltest

import "testing"

func mapArea(t *testing.T) []byte {
	t.Skip("guard pages require Unix")
	return nil
}
