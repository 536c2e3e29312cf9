package neon

// ShiftHue converts whole blocks of pixels to HSV, adds shift to H, and converts them back. Package
// pixels has the formulas, and explains the two tables.
//
//go:noescape
func ShiftHue(pix []byte, shift byte, shortHues, sectorOrders *[8]uint32)
