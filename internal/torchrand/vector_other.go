//go:build !amd64

package torchrand

func renew(state *[2 * words]uint32, block *[words]uint32) { renewGeneric(state, block) }

func remainders(draws []uint32, n uint32) { remaindersGeneric(draws, n) }
