//go:build !amd64 && !arm64

package images

func (a *axis) prepareAcross() {}
func (a *axis) prepareDown()   {}

func scaleLine(dst, src []byte, a *axis)         { scaleLineSlowly(dst, src, a) }
func sumLines(dst, lines []byte, a *axis, y int) { sumLinesSlowly(dst, lines, a, y) }
