package folder

import (
	"archive/zip"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// This file decodes the names of zip entries. See sections 4.4.4 and 4.6.9 and appendix D of PKWARE's APPNOTE.TXT.

const (
	utf8Flag         = 1 << 11
	unicodePathField = 0x7075
)

// decodeZipName returns the entry's path in UTF-8, with forward slashes. isGuess reports whether the entry's name is in
// a code page that the archive does not specify. usesBackslashes is the result of separatesWithBackslashes.
func decodeZipName(entry *zip.FileHeader, usesBackslashes bool) (name string, isGuess bool) {
	name = entry.Name
	if unicode, ok := findUnicodePath(entry.Extra, entry.Name); ok && entry.Flags&utf8Flag == 0 {
		name = unicode
	}
	if utf8.ValidString(name) {
		return strings.ReplaceAll(name, `\`, "/"), false
	}
	if usesBackslashes {
		name = strings.ReplaceAll(name, `\`, "/")
	}
	// Many tools write UTF-8 without saying so. Each element is decoded separately, so that a directory has the same name
	// for all of its files.
	elements := strings.Split(name, "/")
	for i, element := range elements {
		if !utf8.ValidString(element) {
			elements[i], _ = charmap.CodePage437.NewDecoder().String(element) // this decoder accepts any bytes
		}
	}
	return strings.Join(elements, "/"), true
}

// separatesWithBackslashes reports whether backslashes separate the directories in an archive. In Japanese and Chinese
// code pages, that byte can also be the second half of a character.
func separatesWithBackslashes(entries []*zip.File) bool {
	if slices.ContainsFunc(entries, func(entry *zip.File) bool { return strings.Contains(entry.Name, "/") }) {
		return false
	}
	allHaveOne := true
	for _, entry := range entries {
		i := strings.IndexByte(entry.Name, '\\')
		if i > 0 && entry.Name[i-1] < utf8.RuneSelf {
			return true
		}
		isSample := entry.UncompressedSize64 > 0 && format.IsMediaFile(entry.Name)
		allHaveOne = allHaveOne && (i >= 0 || !isSample)
	}
	return allHaveOne
}

// findUnicodePath returns the UTF-8 name in an entry's extra fields. It returns false if there is none, or if the entry
// has been renamed to rawName by a tool that ignores the field.
func findUnicodePath(extra []byte, rawName string) (name string, ok bool) {
	const headerSize, prefixSize = 4, 5 // a field's ID and size; the Unicode field's version and checksum
	for len(extra) >= headerSize {
		id, size := binary.LittleEndian.Uint16(extra), int(binary.LittleEndian.Uint16(extra[2:]))
		if size > len(extra)-headerSize {
			break
		}
		field := extra[headerSize:][:size]
		extra = extra[headerSize+size:]
		if id != unicodePathField || size <= prefixSize || field[0] != 1 {
			continue
		}
		if binary.LittleEndian.Uint32(field[1:]) == crc32.ChecksumIEEE([]byte(rawName)) && utf8.Valid(field[prefixSize:]) {
			return string(field[prefixSize:]), true
		}
	}
	return "", false
}

// cleanZipPath returns name as a relative path that stays inside the archive.
func cleanZipPath(name string) string { return path.Clean("/" + name)[1:] }

const unzipWithEncodingAdvice = "unzip the archive with the encoding of the machine that created it, and open the directory; " +
	"for example, run python -m zipfile --metadata-encoding cp850 -e a.zip out with Python 3.11 or later, " +
	"and use cp850 for Western European, cp866 for Russian, cp932 for Japanese or cp936 for Chinese names"

// CodePageWarning returns the warning for a member of a whose name is in a code page that a does not specify.
func (a *Archive) CodePageWarning(m Member) string {
	return fmt.Sprintf("%s: some names are not UTF-8, so they are read in code page 437, as in %q; if they are garbled, %s",
		a.File.Name, m.Path, unzipWithEncodingAdvice)
}
