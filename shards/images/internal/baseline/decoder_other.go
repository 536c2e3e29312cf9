//go:build !amd64

package baseline

import "image"

// Decoder declines all files on this processor.
type Decoder struct{}

// Decode returns false.
func (*Decoder) Decode([]byte, image.Rectangle) bool { return false }

// Line returns nil.
func (*Decoder) Line(x, y, n int) []byte { return nil }
