package baseline

// A pair has the coefficients of two blocks, eight of each in turn, so that each fills one half of
// a vector. A last vector takes the values that readUnit stores beyond the end of a block.
type pair [pairValues]int16

const pairValues = 2*64 + 16

// places has the place in a pair for each coefficient of the first block, in zigzag order. Both
// passes of idct multiply the frequencies in twos: 0 and 4, 2 and 6, 1 and 3, 5 and 7. These lie
// side by side, so that nothing has to be transposed.
var places = func() (all [256]byte) {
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

var idctWeights = func() *weights {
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
}()

// idct dequantizes two blocks, transforms them to 8×8 samples each, and clears them. The samples of
// the second begin at dst[second].
//
//go:noescape
func idct(dst []byte, second, stride int, blocks, quant *pair, w *weights)
