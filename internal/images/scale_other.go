//go:build !amd64 && !arm64

package images

func (a *axis) prepareHorizontal() {}
func (a *axis) prepareVertical()   {}

func scaleLine(dst, src []byte, a *axis)         { scaleLineGeneric(dst, src, a) }
func sumLines(dst, lines []byte, a *axis, y int) { sumLinesGeneric(dst, lines, a, y) }
