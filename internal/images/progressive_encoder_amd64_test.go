package images

import (
	"encoding/binary"
	"image"
	"maps"
	"math/bits"
	"math/rand/v2"
	"slices"
)

// This file writes random progressive JPEG files (ITU-T T.81, annex G). They vary in ways that the output of ordinary
// encoders does not: in their scans, their Huffman codes, and the patterns of their coefficients.

// A testScan specifies a scan of a progressive file. high and low are its successive approximation bit positions.
type testScan struct {
	components             []int
	first, last, high, low int
}

// A testImage is the content of a JPEG file: quantized DCT coefficients, in zigzag order.
type testImage struct {
	size     image.Point
	sampling []image.Point
	blocks   []map[image.Point]*[64]int // for each component
}

func (m *testImage) mcus() image.Point {
	unit := m.sampling[0].Mul(8)
	return image.Pt((m.size.X+unit.X-1)/unit.X, (m.size.Y+unit.Y-1)/unit.Y)
}

func randomTestImage(r *rand.Rand, maxSide int) *testImage {
	samplings := [][]image.Point{
		{{1, 1}}, {{1, 1}, {1, 1}, {1, 1}}, {{2, 2}, {1, 1}, {1, 1}}, {{2, 1}, {1, 1}, {1, 1}}, {{1, 2}, {1, 1}, {1, 1}},
		{{4, 1}, {1, 1}, {1, 1}}, {{4, 2}, {1, 1}, {1, 1}}, {{2, 2}, {1, 2}, {1, 2}}, {{2, 1}, {2, 1}, {2, 1}},
	}
	m := &testImage{size: image.Pt(1+r.IntN(maxSide), 1+r.IntN(maxSide)), sampling: samplings[r.IntN(len(samplings))]}
	flatShare := []float64{0, 0.5, 0.97}[r.IntN(3)]
	for _, s := range m.sampling {
		blocks, width := map[image.Point]*[64]int{}, m.mcus().X*s.X
		for i := range width * m.mcus().Y * s.Y {
			b := &[64]int{r.IntN(800) - 400}
			blocks[image.Pt(i%width, i/width)] = b
			if r.Float64() < flatShare {
				continue
			}
			density, limit := []float64{0.03, 0.3, 1}[r.IntN(3)], []int{1, 4, 30}[r.IntN(3)]
			for k := 1; k < 64; k++ {
				if r.Float64() < density {
					b[k] = r.IntN(2*limit+1) - limit
				}
			}
			b[1+r.IntN(63)] = r.IntN(600) - 300
		}
		m.blocks = append(m.blocks, blocks)
	}
	return m
}

// randomScript returns a valid sequence of scans that provide all bits of all coefficients.
func randomScript(r *rand.Rand, numComponents int) (script []testScan) {
	groups := [][]int{{0}}
	if numComponents == 3 {
		groups = [][][]int{{{0, 1, 2}}, {{0}, {1}, {2}}, {{0}, {1, 2}}, {{1}, {0, 2}}}[r.IntN(4)]
	}
	var queues [][]testScan // the scans of different queues may come in any order
	for _, group := range groups {
		low := r.IntN(3)
		script = append(script, testScan{group, 0, 0, 0, low})
		for queues = append(queues, nil); low > 0; low-- {
			queues[len(queues)-1] = append(queues[len(queues)-1], testScan{group, 0, 0, low, low - 1})
		}
	}
	for c := range numComponents {
		var queue []testScan
		for high, low := 0, r.IntN(4); low >= 0; high, low = low, low-1 {
			for first := 1; first < 64; {
				last := min(63, first+r.IntN(100))
				queue = append(queue, testScan{[]int{c}, first, last, high, low})
				first = last + 1
			}
		}
		queues = append(queues, queue)
	}
	for len(queues) > 0 {
		if i := r.IntN(len(queues)); len(queues[i]) == 0 {
			queues = slices.Delete(queues, i, i+1)
		} else {
			script, queues[i] = append(script, queues[i][0]), queues[i][1:]
		}
	}
	return script
}

func appendSegment(file []byte, marker byte, content ...byte) []byte {
	return append(binary.BigEndian.AppendUint16(append(file, 0xff, marker), uint16(2+len(content))), content...)
}

// encode returns a progressive file with the given scans, random Huffman tables and random restart intervals.
func (m *testImage) encode(r *rand.Rand, script []testScan) []byte {
	quant := make([]byte, 1+64)
	for k := range 64 {
		quant[1+k] = byte(1 + r.IntN(3))
	}
	frame := []byte{8, byte(m.size.Y >> 8), byte(m.size.Y), byte(m.size.X >> 8), byte(m.size.X), byte(len(m.sampling))}
	for c, s := range m.sampling {
		frame = append(frame, byte(1+c), byte(s.X<<4|s.Y), 0)
	}
	file := appendSegment([]byte{0xff, startOfImage}, quantizationTables, quant...)
	file = appendSegment(file, progressiveFrame, frame...)
	interval, hasRestarts := 0, r.IntN(2) == 0
	for _, scan := range script {
		if hasRestarts && r.IntN(3) == 0 {
			interval = r.IntN(20)
			file = appendSegment(file, restartInterval, 0, byte(interval))
		}
		intervals := m.tokenize(scan, interval)
		spec, codes := randomHuffmanTable(r, slices.Concat(intervals...))
		class, index := byte(min(scan.first, 1)), byte(r.IntN(4))
		if len(codes) > 0 {
			file = appendSegment(file, huffmanTables, append([]byte{class<<4 | index}, spec...)...)
		}
		header := []byte{byte(len(scan.components))}
		for _, c := range scan.components {
			header = append(header, byte(1+c), index<<4|index)
		}
		file = appendSegment(file, startOfScan, append(header, byte(scan.first), byte(scan.last), byte(scan.high<<4|scan.low))...)
		for i, tokens := range intervals {
			if i > 0 {
				file = append(file, 0xff, byte(firstRestart+(i-1)%8))
			}
			file = appendTokens(file, tokens, codes)
		}
	}
	return append(file, 0xff, endOfImage)
}

// A token is a Huffman symbol if its length is symbolLength, and otherwise that many literal bits.
type token struct{ value, length int }

const symbolLength = -1

// tokenize returns the content of each restart interval of a scan.
func (m *testImage) tokenize(scan testScan, interval int) (intervals [][]token) {
	mcus, isInterleaved := m.mcus(), len(scan.components) > 1
	if !isInterleaved {
		s, luma := m.sampling[scan.components[0]], m.sampling[0]
		mcus = image.Pt((m.size.X*s.X+8*luma.X-1)/(8*luma.X), (m.size.Y*s.Y+8*luma.Y-1)/(8*luma.Y))
	}
	e := scanEncoder{testScan: scan}
	for i := range mcus.X * mcus.Y {
		for _, c := range scan.components {
			s := image.Pt(1, 1)
			if isInterleaved {
				s = m.sampling[c]
			}
			for n := range s.X * s.Y {
				e.addBlock(c, m.blocks[c][image.Pt(i%mcus.X*s.X+n%s.X, i/mcus.X*s.Y+n/s.X)])
			}
		}
		if i+1 == mcus.X*mcus.Y || interval > 0 && (i+1)%interval == 0 {
			e.endRun()
			intervals, e = append(intervals, e.tokens), scanEncoder{testScan: scan}
		}
	}
	return intervals
}

// A scanEncoder converts the blocks of one restart interval to tokens.
type scanEncoder struct {
	testScan
	tokens      []token
	lastDC      [3]int
	run         int     // the number of blocks whose end-of-block code is pending
	corrections []token // the correction bits that follow that code
}

func (e *scanEncoder) addValue(zeros, value int) {
	size := bits.Len(uint(max(value, -value)))
	if value < 0 {
		value += 1<<size - 1
	}
	e.tokens = append(e.tokens, token{zeros<<4 | size, symbolLength}, token{value, size})
}

func (e *scanEncoder) endRun() {
	if e.run > 0 {
		size := bits.Len(uint(e.run)) - 1
		e.tokens = append(e.tokens, token{size << 4, symbolLength}, token{e.run - 1<<size, size})
		e.tokens = append(e.tokens, e.corrections...)
		e.run, e.corrections = 0, nil
	}
}

func (e *scanEncoder) addBlock(component int, b *[64]int) {
	switch dc := b[0] >> e.low; {
	case e.first > 0:
		e.addBand(b)
	case e.high > 0:
		e.tokens = append(e.tokens, token{dc & 1, 1})
	default:
		e.addValue(0, dc-e.lastDC[component])
		e.lastDC[component] = dc
	}
}

func (e *scanEncoder) addBand(b *[64]int) {
	isOld := func(k int) bool { return e.high > 0 && b[k]/(1<<e.high) != 0 }
	lastNew := e.last
	for lastNew >= e.first && (isOld(lastNew) || b[lastNew]/(1<<e.low) == 0) {
		lastNew--
	}
	var corrections []token
	for k, zeros := e.first, 0; k <= e.last; k++ {
		switch value := b[k] / (1 << e.low); {
		case isOld(k):
			corrections = append(corrections, token{value & 1, 1})
		case value != 0 || zeros == 15 && k < lastNew:
			e.endRun()
			e.addValue(zeros, value)
			e.tokens, corrections, zeros = append(e.tokens, corrections...), nil, 0
		default:
			zeros++
		}
	}
	if lastNew < e.last {
		e.run, e.corrections = e.run+1, append(e.corrections, corrections...)
	}
}

// randomHuffmanTable assigns codes of random lengths to the symbols in tokens. It returns the table's definition, and
// each symbol's code.
func randomHuffmanTable(r *rand.Rand, tokens []token) (spec []byte, codes map[int]token) {
	codes = map[int]token{}
	for _, t := range tokens {
		if t.length == symbolLength {
			codes[t.value] = token{}
		}
	}
	symbols := slices.Sorted(maps.Keys(codes))
	var byLength [17][]int
	free := 1<<16 - 1 - len(symbols) // the unused 16-bit codes, after reserving one for each symbol
	for _, i := range r.Perm(len(symbols)) {
		length := 1 + r.IntN(16)
		for 1<<(16-length)-1 > free {
			length++
		}
		free -= 1<<(16-length) - 1
		byLength[length] = append(byLength[length], symbols[i])
	}
	spec = make([]byte, 16)
	for length, code := 1, 0; length <= 16; length, code = length+1, 2*code {
		spec[length-1] = byte(len(byLength[length]))
		for _, symbol := range byLength[length] {
			spec, codes[symbol] = append(spec, byte(symbol)), token{code, length}
			code++
		}
	}
	return spec, codes
}

// appendTokens appends the bits of tokens to file, with byte stuffing, and fills the last byte with ones.
func appendTokens(file []byte, tokens []token, codes map[int]token) []byte {
	pending, n := 0, 0
	for _, t := range append(tokens, token{0x7f, 7}) {
		if t.length == symbolLength {
			t = codes[t.value]
		}
		for pending, n = pending<<t.length|t.value, n+t.length; n >= 8; n -= 8 {
			if file = append(file, byte(pending>>(n-8))); file[len(file)-1] == 0xff {
				file = append(file, 0)
			}
		}
	}
	return file
}
