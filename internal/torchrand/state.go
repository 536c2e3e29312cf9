package torchrand

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// The size and field offsets of the state returned by torch.Generator.get_state.
const (
	stateSize       = 5056
	leftOffset      = 8    // int32: 1 more than the number of words that can be drawn before new ones are computed
	wordsOffset     = 24   // a uint64 for each word
	hasNormal64Flag = 5040 // int32
	hasNormal32Flag = 5052 // bool
	stateWordBytes  = 8
)

// SetState restores the generator from a state returned by torch.Generator.get_state. It resets Drawn to 0.
func (m *MT19937) SetState(state []byte) error {
	if len(state) != stateSize {
		return fmt.Errorf("torchrand: invalid random number generator state: expected %d bytes, but got %d", stateSize, len(state))
	}
	left := int(binary.NativeEndian.Uint32(state[leftOffset:])) - 1
	if left < 0 || left > words {
		return errors.New("torchrand: invalid random number generator state: the position is out of range")
	}
	for k := range words {
		word := uint32(binary.NativeEndian.Uint64(state[wordsOffset+k*stateWordBytes:]))
		m.state[words+k] = word
		m.block[k] = temper(word)
	}
	m.next = words - left
	m.generated = left
	m.isSeedPending = false
	m.hasNormal = binary.NativeEndian.Uint32(state[hasNormal64Flag:]) != 0 || state[hasNormal32Flag] != 0
	return nil
}

// HasNormal reports whether the state passed to SetState contained a cached normal sample from an earlier call.
// PyTorch would use that sample next, but this package does not.
func (m *MT19937) HasNormal() bool { return m.hasNormal }
