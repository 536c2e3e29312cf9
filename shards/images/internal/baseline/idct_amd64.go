package baseline

// A pair has the coefficients of two blocks, eight of each in turn, so that each fills one half of
// a vector. A last vector takes the values that readUnit stores beyond the end of a block.
type pair [pairValues]int16

const pairValues = 2*64 + 16

// positions has the position in a pair for each coefficient of the first block, in zigzag order. Both
// passes of idct multiply the frequencies in twos: 0 and 4, 2 and 6, 1 and 3, 5 and 7. These lie
// side by side, so that nothing has to be transposed.
var positions = func() (all [256]byte) {
	rank, k := [8]byte{0, 4, 2, 5, 1, 6, 3, 7}, 0
	for diagonal := range 15 {
		for i := max(0, diagonal-7); i <= min(diagonal, 7); i++ {
			row, column := rank[i], rank[diagonal-i]
			if diagonal%2 == 0 {
				row, column = column, row
			}
			all[k] = column/4*64 + row/2*16 + column%4*2 + row%2
			k++
		}
	}
	for ; k < len(all); k++ {
		all[k] = 2 * 64
	}
	return all
}()

// cosines has the weight of each frequency in the first four samples, times 2¹³. The other samples
// mirror them. They are rounded as the factors of libjpeg's accurate integer transform add up.
var cosines = [4][8]int16{
	{8192, 11363, 10703, 9633, 8192, 6437, 4433, 2260},
	{8192, 9633, 4433, -2259, -8192, -11362, -10704, -6436},
	{8192, 6437, -4433, -11362, -8192, 2261, 10704, 9633},
	{8192, 2260, -10703, -6436, 8192, 9633, -4433, -11363},
}

// weights has the cosines as vectors, for each two frequencies.
type weights struct {
	down   [4][4][16]int16 // by sample
	across [4][16]int16    // with all four samples
}

var (
	idctWeights = newWeights(cosines)
	// A block that is reduced to 4, 2 or 1 samples has them in the middle of its 8. The weights are
	// those of libjpeg's reduced transforms, which average neighboring samples.
	weights4 = newWeights([4][8]int16{
		2: {8192, 20995, 15137, 7373, 0, -4926, -6270, -4176},
		3: {8192, 8697, -15137, -17799, 0, 11893, 6270, -1730},
	})
	weights2 = newWeights([4][8]int16{3: {8192, 29692, 0, -10426, 0, 6967, 0, -5906}})
	weights1 = newWeights([4][8]int16{3: {8192}})
)

func newWeights(cosines [4][8]int16) *weights {
	w := new(weights)
	for k, two := range [4][2]int{{0, 4}, {2, 6}, {1, 3}, {5, 7}} {
		for i := range 16 {
			w.across[k][i] = cosines[i/2%4][two[i%2]]
			for sample := range 4 {
				w.down[sample][k][i] = cosines[sample][two[i%2]]
			}
		}
	}
	return w
}

// idct dequantizes two blocks, transforms them to 8×8 samples each, and clears them. The samples of
// the second begin at dst[second]. It reports whether values are so large that sums of 16 bits may
// overflow in libjpeg-turbo.
//
//go:noescape
func idct(dst []byte, second, stride int, blocks, quant *pair, w *weights) (extreme bool)

// idct4 is idct for 4 rows, each with its 4 samples in the middle of 8 bytes.
//
//go:noescape
func idct4(dst []byte, second, stride int, blocks, quant *pair, w *weights)

// idct2 is idct4 for 2 rows of 2 samples.
//
//go:noescape
func idct2(dst []byte, second, stride int, blocks, quant *pair, w *weights)

// idctReduced is idct for blocks that become side×side samples. side is 4, 2 or 1.
func idctReduced(dst []byte, second, stride int, blocks, quant *pair, side int) {
	var rows [4 * 16]byte
	switch side {
	case 4:
		idct4(rows[:], 8, 16, blocks, quant, weights4)
		for y := range 4 {
			copy(dst[y*stride:][:4], rows[16*y+2:][:4])
			copy(dst[y*stride+second:][:4], rows[16*y+10:][:4])
		}
	case 2:
		idct2(rows[:], 8, 16, blocks, quant, weights2)
		for y := range 2 {
			copy(dst[y*stride:][:2], rows[16*y+3:][:2])
			copy(dst[y*stride+second:][:2], rows[16*y+11:][:2])
		}
	default:
		idct2(rows[:], 8, 16, blocks, quant, weights1)
		dst[0], dst[second] = rows[3], rows[11]
	}
}
