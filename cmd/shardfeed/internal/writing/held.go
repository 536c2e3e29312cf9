package writing

import (
	"bufio"
	"fmt"
	"io"
	"sync"
)

// BlockStore holds the blocks of transformed rows that Python workers have produced, until [Write] consumes them. It
// lives in the reader process, so blocks can refer to the source data without copying it. The zero value is empty and
// ready to use. It is safe for concurrent use.
type BlockStore struct {
	mu     sync.Mutex
	lastID int64
	blocks map[int64]*block
}

// Put reads a block from message, stores it, and returns its ID. The block may refer to the rows in source, and takes
// ownership of them. If Put fails, it releases them.
func (h *BlockStore) Put(message io.Reader, source Source) (id int64, err error) {
	defer func() {
		if err != nil && source.Release != nil {
			source.Release()
		}
	}()
	in := bufio.NewReader(message)
	var first header
	if err := readJSONLine(in, &first); err != nil {
		return 0, err
	}
	b, err := readBlock(first, in, source)
	if err != nil {
		return 0, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.blocks == nil {
		h.blocks = map[int64]*block{}
	}
	h.lastID++
	h.blocks[h.lastID] = b
	return h.lastID, nil
}

// Digest returns a checksum of the block with the given ID. If drop is true, it also removes and frees the block.
func (h *BlockStore) Digest(id int64, drop bool) (string, error) {
	b, err := h.find(id, drop)
	if err != nil {
		return "", err
	}
	if drop {
		defer b.free()
	}
	return b.digest(), nil
}

// find returns the block with the given ID. If remove is true, it removes the block from the store, and the caller
// must free it.
func (h *BlockStore) find(id int64, remove bool) (*block, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.blocks[id]
	if b == nil {
		return nil, fmt.Errorf("internal error: Python requested a block of rows with unknown ID %d", id)
	}
	if remove {
		delete(h.blocks, id)
	}
	return b, nil
}
