package writing

import (
	"bufio"
	"fmt"
	"io"
	"sync"
)

// Held has the blocks that Python's workers have made of files, until the write takes them. It lives in the
// process that reads the files, so their bytes never leave it. The zero Held is empty, and several goroutines
// may use it.
type Held struct {
	mu     sync.Mutex
	last   int64
	blocks map[int64]*block
}

// Put reads a block that refers to a source, and returns its number. It takes over the source.
func (h *Held) Put(message io.Reader, source Source) (int64, error) {
	in := bufio.NewReader(message)
	var first header
	if err := readLine(in, &first); err != nil {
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
	h.last++
	h.blocks[h.last] = b
	return h.last, nil
}

// Digest returns a hash of a block's rows. With drop, it also frees the block, which won't be written.
func (h *Held) Digest(number int64, drop bool) (string, error) {
	b, err := h.find(number, drop)
	if err != nil {
		return "", err
	}
	if drop {
		defer b.free()
	}
	return b.digest(), nil
}

// find returns a block. With remove, the caller frees it.
func (h *Held) find(number int64, remove bool) (*block, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.blocks[number]
	if b == nil {
		return nil, fmt.Errorf("internal error: Python requested a block of rows with unknown ID %d", number)
	}
	if remove {
		delete(h.blocks, number)
	}
	return b, nil
}
