package parquet

import (
	"bytes"
	"errors"
	"strings"
)

var errEncrypted = errors.New("the file uses Parquet encryption, which is not supported; " +
	"read it with a program that has the keys, such as Spark or pyarrow, and write a copy without encryption")

// looksEncrypted reports whether head is the start of a Parquet file with an encrypted footer. Its magic number is
// also the start of words such as PARENT, with which a text file or the first name in a tar archive may begin.
func looksEncrypted(head []byte) bool {
	const tarMagicOffset = 257
	isTar := len(head) > tarMagicOffset && bytes.HasPrefix(head[tarMagicOffset:], []byte("ustar"))
	return bytes.HasPrefix(head, []byte("PARE")) && bytes.IndexByte(head, 0) >= 0 && !isTar
}

// explainEncryption returns errEncrypted if err, an error from parquet.OpenFile, asks for keys. It does so for an
// encrypted footer, and for the signed plaintext footer of a file with encrypted columns. parquet-go exports no error
// value for these cases.
func explainEncryption(err error) error {
	if strings.Contains(err.Error(), "DecryptionConfig") {
		return errEncrypted
	}
	return err
}
