package neon

// ShiftHue converts each pixel to HSV, adds shift to the hue, and converts it back to RGB. The pixel count must be a
// positive multiple of BlockPixels. See hue.go in package pixels for the formulas and the two lookup tables.
//
//go:noescape
func ShiftHue(pix []byte, shift byte, shortHues, sectorOrders *[8]uint32)
