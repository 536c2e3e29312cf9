package array

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// Some tokenizers, such as Dolma's, write through numpy.memmap but still use the .npy extension. Their files have no
// header, and are read by the Tokens format.

var errNotNPY = errors.New("not a valid .npy file")

// checkNoHeader checks head, the first bytes of a file that is about to be read as raw tokens. A file named *.npy is
// rejected if it has an intact or corrupt .npy header, or if the user has not set Options.TokenType. Any other
// recognized header only causes a warning.
func (f *tokenFile) checkNoHeader(ctx context.Context, head []byte, hasTokenType bool) error {
	hasNPYSuffix := NPY.HasSuffix(f.Name)
	switch {
	case NPY.Sniff(head) && hasNPYSuffix:
		return errors.New("the file has a .npy header, but other files in the dataset do not; open them separately")
	case NPY.Sniff(head):
		format.Warn(ctx, f.Name+" has a .npy header, which will be misread as tokens; change the file extension to .npy")
	case bytes.HasPrefix(head, []byte("LITPKDS")):
		format.Warn(ctx, f.Name+": the file starts with a 24-byte LitGPT header, which will be misread as tokens; "+
			"remove the header with tail -c +25")
	case !hasNPYSuffix:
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
