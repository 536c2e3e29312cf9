package array

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// Some tokenizers, such as Dolma's, write through numpy.memmap but still use the .npy extension. Their files have no
// header, and are read by the Tokens format.

var errNotNPY = errors.New("not a valid .npy file")

// checkRawNPY checks head, the first bytes of a file that is about to be read as raw tokens. A file named *.npy is
// rejected if it has a corrupt .npy header, or if the user has not set Options.TokenType.
func (f *tokenFile) checkRawNPY(head []byte, hasTokenType bool) error {
	switch {
	case !NPY.HasSuffix(f.Name):
	case !hasTokenType && len(head) > 0 && bytes.HasPrefix([]byte("\x93NUMPY"), head):
		return format.ExplainEOF(io.EOF)
	case hasNPYHeaderFragment(head):
		return errors.New("the .npy header is corrupt; copy the file again")
	case !hasTokenType:
		return fault.Optionf("the file has no .npy header, so it is either corrupt or a raw token file; " +
			"to read it as raw tokens, set Options.TokenType")
	}
	return nil
}

// hasNPYHeaderFragment reports whether the first 128 bytes of a file contain any recognizable piece of a .npy header:
// the magic string, a dict key, or the trailing space padding.
func hasNPYHeaderFragment(head []byte) bool {
	head = head[:min(len(head), 128)]
	for _, part := range []string{"NUMPY", "{'descr':", "'fortran_order':", "'shape': ("} {
		if bytes.Contains(head, []byte(part)) {
			return true
		}
	}
	return len(head) == 128 && bytes.HasSuffix(head, []byte("                \n"))
}

// addMissingHeaderHint adds the likely causes to errNotNPY, which occurs when one file lacks the .npy header that the
// rest of the dataset has. It returns other errors unchanged.
func addMissingHeaderHint(err error) error {
	if !errors.Is(err, errNotNPY) {
		return err
	}
	return fmt.Errorf("%w; it is either corrupt or a raw token file; "+
		"to read it as raw tokens, open it separately from the files that have a .npy header", err)
}
