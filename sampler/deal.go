package sampler

// rankPositions lists the positions that a rank gets in an epoch: its share of each whole step,
// then its share of the short last step, and then perhaps one position of padding.
type rankPositions struct {
	period, stride int // positions from one step to the next, and between those of a step
	first, share   int // its first position in a whole step, and their number
	whole          int // number of its positions in all whole steps
	rest           int // its first position after those
	real           int // number of its positions without padding
	padded         int // 0 or 1
	padding        int // the position that is repeated
}

// rankPositions returns the positions of this rank.
func (d Distributed) rankPositions() rankPositions {
	n, period, world := d.Order.Len(), d.period(), d.world()
	h := rankPositions{period: period, stride: world, first: d.Rank, share: PerRank(period, world, d.Rank)}
	short, slotted := n%period, d.Contiguous()
	from, count := d.Rank, PerRank(short, world, d.Rank) // in the short step
	if slotted {
		h.stride, h.first, from = 1, d.firstRow(period, d.Rank), d.firstRow(short, d.Rank)
		count = d.firstRow(short, d.Rank+1) - from
	}
	if d.Tail == Drop {
		count = short / world
	}
	h.whole, h.rest = n/period*h.share, n-short+from
	h.real = h.whole + count
	if d.Tail == Pad && count < min(h.share, steps(short, world)) {
		h.padded, h.padding = 1, (h.rest+count*h.stride)%n
		if slotted && h.real > 0 {
			h.padding = h.position(h.real - 1) // the start of the order is on another machine
		}
	}
	return h
}

// firstRow returns the first of the neighbouring positions that a rank gets in a step of n.
func (d Distributed) firstRow(n, rank int) int {
	world := d.world()
	if d.Global%world == 0 {
		return grid{n: n, slots: world}.before(rank)
	}
	return n/world*rank + min(rank, n%world)
}

func (h *rankPositions) len() int { return h.real + h.padded }

// position returns position number i.
func (h *rankPositions) position(i int) int {
	switch {
	case i < h.whole:
		return i/h.share*h.period + h.first + i%h.share*h.stride
	case i < h.real:
		return h.rest + (i-h.whole)*h.stride
	}
	return h.padding
}

// positions writes the positions from number i on.
func (h *rankPositions) positions(to []int, i int) {
	if len(to) > h.whole-i {
		for k := range to {
			to[k] = h.position(i + k)
		}
		return
	}
	first, row := i/h.share*h.period+h.first, i%h.share
	for k := range to {
		to[k] = first + row*h.stride
		if row++; row == h.share {
			first, row = first+h.period, 0
		}
	}
}
