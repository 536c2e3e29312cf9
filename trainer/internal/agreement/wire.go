package agreement

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

// kind is the kind of a message.
type kind uint8

const (
	posted  kind = 1 + iota // to the hub: a call, and this rank's data for an exchange
	asked                   // to the hub: which ranks haven't made the call?
	leave                   // to the hub: this rank makes no further calls
	agreed                  // all ranks have made the call; payload: the data of all, if they have posted any
	late                    // the answer to asked; payload: the ranks
	broken                  // the group is broken; payload: the reason
	unequal                 // the library can't perform this all-gather: post it again, with the data
	kinds
)

// message is a message to or from the hub. It is sent as the length of the
// rest, kind, number, post and payload. Numbers are big-endian.
type message struct {
	kind    kind
	number  uint64 // of the call
	post    collective.Op
	payload []byte
}

const (
	head    = 4 + 1 + 8 + 4 + 4 + 8 + 8
	maxSize = 1 << 30 // of a payload, which has the data of all ranks in an exchange
)

func (m message) encode() []byte {
	b := make([]byte, 0, head+len(m.payload))
	b = binary.BigEndian.AppendUint32(b, uint32(head-4+len(m.payload)))
	b = append(b, byte(m.kind))
	b = binary.BigEndian.AppendUint64(b, m.number)
	b = binary.BigEndian.AppendUint32(b, uint32(m.post.Kind))
	b = binary.BigEndian.AppendUint32(b, m.post.Root)
	b = binary.BigEndian.AppendUint64(b, m.post.Length)
	b = binary.BigEndian.AppendUint64(b, m.post.Offset)
	return append(b, m.payload...)
}

// read reads a message. It fails if the payload has more than limit bytes.
func read(r io.Reader, limit int) (m message, err error) {
	var b [head]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return m, err
	}
	n := int64(binary.BigEndian.Uint32(b[:])) - (head - 4)
	m.kind, m.number = kind(b[4]), binary.BigEndian.Uint64(b[5:])
	m.post = collective.Op{Kind: collective.Kind(binary.BigEndian.Uint32(b[13:])), Root: binary.BigEndian.Uint32(b[17:]), Length: binary.BigEndian.Uint64(b[21:]), Offset: binary.BigEndian.Uint64(b[29:])}
	if n < 0 || n > int64(limit) || m.kind == 0 || m.kind >= kinds {
		return m, fmt.Errorf("agreement: internal error: received an invalid message header from another rank "+
			"(kind %d, payload of %d bytes)", m.kind, n)
	}
	// Memory grows with the data that arrives, not with the announced length.
	for m.payload = []byte{}; int64(len(m.payload)) < n; {
		piece := make([]byte, min(n-int64(len(m.payload)), 1<<20))
		if _, err := io.ReadFull(r, piece); err != nil {
			return m, err
		}
		m.payload = append(m.payload, piece...)
	}
	return m, nil
}

// join makes one payload of the data of all ranks.
func join(all [][]byte) []byte {
	var b []byte
	for _, theirs := range all {
		b = binary.BigEndian.AppendUint32(b, uint32(len(theirs)))
		b = append(b, theirs...)
	}
	return b
}

// split reverses join.
func split(b []byte, ranks int) ([][]byte, error) {
	all := make([][]byte, ranks)
	for rank := range all {
		if len(b) < 4 || int64(binary.BigEndian.Uint32(b)) > int64(len(b)-4) {
			return nil, fmt.Errorf("agreement: internal error: the all-gather data received for rank %d is truncated", rank)
		}
		n := int(binary.BigEndian.Uint32(b))
		all[rank] = append([]byte{}, b[4:4+n]...)
		b = b[4+n:]
	}
	if len(b) > 0 {
		return nil, fmt.Errorf("agreement: internal error: received %d unexpected bytes "+
			"after the all-gather data of %d ranks", len(b), ranks)
	}
	return all, nil
}
