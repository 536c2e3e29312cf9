package fastjpeg

// A pair stores the DCT coefficients of two 8×8 blocks. They are interleaved in groups of eight, so that each block
// occupies one half of every AVX2 vector. An extra vector at the end absorbs the values that readUnit writes past the
// end of a block.
type pair [pairValues]int16

const pairValues = 2*64 + 16

// positions maps the zigzag index of a coefficient to its index in a pair, for the pair's first block. Both passes of
// idct process the frequencies two at a time: 0 and 4, 2 and 6, 1 and 3, 5 and 7. Storing these next to each other
// avoids a transpose.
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

// cosines[i][f] is the inverse DCT weight of frequency f in output sample i, scaled by 2¹³. The other four samples
// follow by symmetry. The values are rounded to match libjpeg's accurate integer transform.
var cosines = [4][8]int16{
	{8192, 11363, 10703, 9633, 8192, 6437, 4433, 2260},
	{8192, 9633, 4433, -2259, -8192, -11362, -10704, -6436},
	{8192, 6437, -4433, -11362, -8192, 2261, 10704, 9633},
	{8192, 2260, -10703, -6436, 8192, 9633, -4433, -11363},
}

// weights contains the cosine factors of the inverse DCT, laid out as AVX2 vectors. Each vector interleaves the
// factors for two frequencies.
type weights struct {
	down   [4][4][16]int16 // for the vertical pass, indexed by output sample and frequency pair
	across [4][16]int16    // for the horizontal pass, indexed by frequency pair; each vector covers four samples
}

var (
	idctWeights = newWeights(cosines)
	// These weights downscale a block to 4, 2 or 1 samples per side, which are placed in the middle of the 8 outputs.
	// They match libjpeg's reduced-size transforms, which average neighboring samples.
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

// idct dequantizes two coefficient blocks, applies the inverse DCT, and zeroes the coefficients. It writes the 8×8
// samples of the first block at dst[0], and those of the second at dst[second]. It reports whether the values are
// large enough that libjpeg-turbo's 16-bit sums might overflow.
//
//go:noescape
func idct(dst []byte, second, stride int, blocks, quant *pair, w *weights) (extreme bool)

// idct4 is like idct, but downscales each block to 4×4 samples. Each output row is 8 bytes wide, with the samples in
// the middle 4 bytes.
//
//go:noescape
func idct4(dst []byte, second, stride int, blocks, quant *pair, w *weights)

// idct2 is like idct, but downscales each block to 2×2 samples. Each output row is 8 bytes wide, with the samples in
// the middle 2 bytes.
//
//go:noescape
func idct2(dst []byte, second, stride int, blocks, quant *pair, w *weights)

// idctReduced applies the inverse DCT to two blocks like idct, but downscales each to side×side samples. side must be
// 4, 2 or 1.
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
