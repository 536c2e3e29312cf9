package chart

import "image/color"

// colors is the colorblind-safe Okabe-Ito palette. Its yellow is too pale for lines, so gray is used instead.
var colors = [NumStyles]color.NRGBA{
	{0x00, 0x72, 0xB2, 0xFF}, {0xD5, 0x5E, 0x00, 0xFF}, {0x00, 0x9E, 0x73, 0xFF}, {0xCC, 0x79, 0xA7, 0xFF},
	{0x56, 0xB4, 0xE9, 0xFF}, {0xE6, 0x9F, 0x00, 0xFF}, {0x00, 0x00, 0x00, 0xFF}, {0x88, 0x88, 0x88, 0xFF},
}

// dashes holds the dash patterns, which keep lines distinguishable when they overlap or are printed in grayscale.
var dashes = [NumStyles][]float64{
	nil, {7, 3}, {2, 2}, {8, 2, 2, 2}, {12, 3}, {4, 2}, {1, 3}, {8, 2, 2, 2, 2, 2},
}

// NumStyles is the number of distinct colors and dash patterns.
const NumStyles = 8

// Color returns the color of the ith line or bar.
func Color(i int) color.NRGBA { return colors[i%NumStyles] }

// Dashes returns the dash pattern of the ith line. Callers must not change it.
func Dashes(i int) []float64 { return dashes[i%NumStyles] }
