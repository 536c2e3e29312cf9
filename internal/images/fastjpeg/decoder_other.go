//go:build !amd64

package fastjpeg

import "image"

// Decoder is a stub that rejects every file, because the real decoder requires x86-64.
type Decoder struct{}

// Available always returns false, because the decoder requires x86-64.
func Available() bool { return false }

// Accepts always returns false, because the decoder requires x86-64.
func Accepts([]byte) bool { return false }

// Decode always returns false, because the decoder requires x86-64.
func (*Decoder) Decode([]byte, image.Rectangle, int) bool { return false }

// Line always returns nil, because the decoder requires x86-64.
func (*Decoder) Line(x, y, n int) []byte { return nil }

// HasExtremeCoefficients always returns false, because the decoder requires x86-64.
func (*Decoder) HasExtremeCoefficients() bool { return false }
